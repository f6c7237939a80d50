package conn

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"example.com/distlock/internal/lib/redisconn"
)

// Voters gives each server one vote in a round. An address can come to lead to the server of another node, and
// go-redis reconnects without a word. So each reply carries the run_id of the server that has run the script.
// If another node has already brought a reply from that server, the reply is replaced by ErrSameServer.
//
// Nothing is remembered from call to call, so servers may restart, or swap their addresses.
//
// Use a new Voters for each Round, or one for all rounds whose replies add up to one result, as those of a list do.
// The zero value is ready to use.
type Voters struct {
	mu   sync.Mutex
	seen []voter
}

type voter struct {
	runID string
	node  *Node
}

// Send is Node.Send for a call whose reply counts as a vote.
func (v *Voters) Send(n *Node, deadline time.Time, c redisconn.Call, done func(redisconn.Reply)) {
	if n.anonymous() {
		n.Send(deadline, c, done)
		return
	}
	n.Send(deadline, withRunID(c), func(r redisconn.Reply) { done(v.admit(n, r)) })
}

// Run is Node.Run for calls whose replies count as votes.
func (v *Voters) Run(ctx context.Context, n *Node, calls ...redisconn.Call) []redisconn.Reply {
	if n.anonymous() {
		return n.Run(ctx, calls...)
	}
	wrapped := make([]redisconn.Call, len(calls))
	for i, c := range calls {
		wrapped[i] = withRunID(c)
	}
	replies := n.Run(ctx, wrapped...)
	for i, r := range replies {
		replies[i] = v.admit(n, r)
	}
	return replies
}

// admit returns the script's own reply, unless its server has voted as another node.
func (v *Voters) admit(n *Node, r redisconn.Reply) redisconn.Reply {
	if r.Err != nil {
		return r
	}
	fields, _ := r.Value.([]any)
	if len(fields) != 2 {
		return redisconn.Reply{Err: redisconn.Unexpected(r.Value)}
	}
	runID, ok := fields[1].(string)
	if !ok {
		return redisconn.Reply{Err: redisconn.Unexpected(r.Value)}
	}
	if first := v.register(runID, n); first != n {
		err := sameServer(first, runID)
		if g := n.group; n.abandoned.Err() == nil && !n.warned.Swap(true) {
			g.Go(func() { g.config.Warn(fmt.Errorf("%s: %w; the server has only one vote", n.Name, err)) })
		}
		return redisconn.Reply{Err: err}
	}
	return redisconn.Reply{Value: fields[0]}
}

// register returns the first node that has brought a reply from a server. That is n if the run_id is unknown.
func (v *Voters) register(runID string, n *Node) *Node {
	if runID == "" {
		return n
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if i := slices.IndexFunc(v.seen, func(o voter) bool { return o.runID == runID }); i >= 0 {
		return v.seen[i].node
	}
	v.seen = append(v.seen, voter{runID, n})
	return n
}

// anonymous reports whether the server has kept its run_id from the check. Then scripts do not ask for it, since
// each refusal would go into the server's ACL LOG.
func (n *Node) anonymous() bool {
	id := n.runID.Load()
	return id != nil && *id == ""
}

// runIDSource surrounds a script. It replies {the script's reply, run_id}, or with the script's error. The run_id
// is empty if scripts may not use INFO.
const runIDSource = `local reply = (function() %s
end)()
if type(reply) == 'table' and reply.err then
  return reply
end
local info = redis.pcall('INFO', 'server')
local at = type(info) == 'string' and string.find(info, '\nrun_id:', 1, true)
return {reply, at and string.match(info, '^%%S*', at + 8) or ''}`

// runIDScripts has the result of runIDSource for each *redisconn.Script.
var runIDScripts sync.Map

func withRunID(c redisconn.Call) redisconn.Call {
	s, ok := runIDScripts.Load(c.Script)
	if !ok {
		s, _ = runIDScripts.LoadOrStore(c.Script, redisconn.NewScript(fmt.Sprintf(runIDSource, c.Script.Source)))
	}
	c.Script = s.(*redisconn.Script)
	return c
}
