package conn

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"example.com/distlock/internal/redisconn"
)

// Voters gives each server one vote in a round. An address can come to lead to the server of another node, and
// go-redis reconnects without a word. So each reply comes with the run_id of the server that has run the script.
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

// Send starts a call whose reply counts as a vote, and passes the reply to done, which must not block. Calls that
// are made at about the same time go to a node in one batch.
//
// Send asks for the call only after the node has passed Check, since keys and arguments depend on what that finds.
func (v *Voters) Send(n *Node, deadline time.Time, call func(*Node) redisconn.Call, done func(redisconn.Reply)) {
	if err := n.calls.Go(deadline, call, func(r signedReply) { done(v.admit(n, r)) }); err != nil {
		done(redisconn.Reply{Err: err})
	}
}

// Run is Node.Run for calls whose replies count as votes. The node must have passed Check.
func (v *Voters) Run(ctx context.Context, n *Node, calls ...redisconn.Call) []redisconn.Reply {
	replies := make([]redisconn.Reply, len(calls))
	for i, r := range n.runSigned(ctx, calls) {
		replies[i] = v.admit(n, r)
	}
	return replies
}

// admit returns the reply, unless its server has voted as another node.
func (v *Voters) admit(n *Node, r signedReply) redisconn.Reply {
	if r.Err != nil {
		return r.Reply
	}
	if first := v.register(r.runID, n); first != n {
		err := sameServer(first, r.runID)
		if g := n.group; n.abandoned.Err() == nil && !n.warned.Swap(true) {
			g.Go(func() { g.config.Warn(fmt.Errorf("%s: %w; the server has only one vote", n.Name, err)) })
		}
		return redisconn.Reply{Err: err}
	}
	return r.Reply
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
