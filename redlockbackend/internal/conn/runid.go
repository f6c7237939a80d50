package conn

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/redisconn"
)

// This file finds out which server has answered a call, for Voters.

// A signedReply is a reply with the run_id of its server. The run_id is empty if the server does not tell it.
type signedReply struct {
	redisconn.Reply
	runID string
}

// runIDSource surrounds a script. It replies {the script's reply, run_id}, or with the script's error. The run_id
// is empty if scripts may not use INFO. A script that has learnt the run_id returns it after its reply, which saves INFO.
const runIDSource = `local reply, runID = (function() %s
end)()
if runID then
  return {reply, runID}
elseif type(reply) == 'table' and reply.err then
  return reply
end
local info = redis.pcall('INFO', 'server')
local at = type(info) == 'string' and string.find(info, '\nrun_id:', 1, true)
return {reply, at and string.match(info, '^%%S*', at + 8) or ''}`

var (
	runIDScripts sync.Map // the result of runIDSource for each *redisconn.Script
	onlyRunID    = withRunID(redisconn.NewScript("return 0"))

	errServerChanged = errors.New("the address has led to two servers during one request")
)

func withRunID(s *redisconn.Script) *redisconn.Script {
	wrapped, ok := runIDScripts.Load(s)
	if !ok {
		wrapped, _ = runIDScripts.LoadOrStore(s, redisconn.NewScript(fmt.Sprintf(runIDSource, s.Source)))
	}
	return wrapped.(*redisconn.Script)
}

// parseSigned reads a reply of runIDSource.
func parseSigned(r redisconn.Reply) signedReply {
	if fields, _ := r.Value.([]any); len(fields) == 2 {
		if runID, ok := fields[1].(string); ok {
			return signedReply{redisconn.Reply{Value: fields[0]}, runID}
		}
	}
	if r.Err == nil {
		r = redisconn.Reply{Err: redisconn.Unexpected(r.Value)}
	}
	return signedReply{Reply: r}
}

// runSigned is Run for a node that has passed Check.
func (n *Node) runSigned(ctx context.Context, calls []redisconn.Call) []signedReply {
	signed := make([]signedReply, len(calls))
	_, plain := n.Client.(*redis.Client) // an AutoPipeliner can repeat a part of a pipeline on another connection
	switch server := n.server.Load(); {
	case server.RunID == "": // each refusal of INFO would go into the server's ACL LOG
		for i, r := range n.Run(ctx, calls...) {
			signed[i].Reply = r
		}
	case plain && server.Single && len(calls) > 1:
		// INFO costs a server about as much as a call. One for each pipeline is enough, since a redis.Client sends a
		// pipeline on one connection, and repeats it only as a whole.
		var proofs []redisconn.Reply
		replies := n.merger.Send(ctx, func(ctx context.Context, calls ...redisconn.Call) []redisconn.Reply {
			replies, more := n.run(ctx, calls, func(p redis.Pipeliner) *redis.Cmd { return onlyRunID.Eval(ctx, p, nil) })
			proofs = append(proofs, more...)
			return replies
		}, calls)
		runID, err := soleRunID(proofs)
		for i, r := range replies {
			if r.Err == nil && err != nil {
				r = redisconn.Reply{Err: err}
			}
			signed[i] = signedReply{r, runID}
		}
	default:
		wrapped := make([]redisconn.Call, len(calls))
		for i, c := range calls {
			wrapped[i] = redisconn.Call{Script: withRunID(c.Script), Keys: c.Keys, Args: c.Args}
		}
		for i, r := range n.Run(ctx, wrapped...) {
			signed[i] = parseSigned(r)
		}
	}
	return signed
}

// soleRunID returns the run_id that all proofs name. There is one for each pipeline, and some calls need a second.
func soleRunID(proofs []redisconn.Reply) (runID string, err error) {
	for i, reply := range proofs {
		switch proof := parseSigned(reply); {
		case redisconn.IsAnswer(proof.Err): // it must not pass for a refusal of the calls, which have run
			return "", redisconn.Unexpected(proof.Err)
		case proof.Err != nil:
			return "", proof.Err
		case i > 0 && proof.runID != runID:
			return "", errServerChanged
		default:
			runID = proof.runID
		}
	}
	return runID, nil
}
