package conn

import (
	"cmp"
	"context"
	_ "embed"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/redisconn"
)

//go:embed merge.lua
var mergeSource string

// Mergeable returns a script that calls function(KEYS, ARGV, merged) of source. A proxy may choose the
// server by the first key only. So if merged is true, the function must return nil unless it finds proof
// that its keys belong on this server.
func Mergeable(source, function string) *redisconn.Script {
	return redisconn.NewScript(source + "local call = " + function + "\n" + mergeSource)
}

// A merger turns the calls of a request into few runs of their scripts; see merge.lua. For both
// client and server, starting a script costs about as much as the work for one call.
//
// The keys of a merged call are in different slots, so that needs a server that has them all.
type merger struct {
	single      atomic.Bool // see Topology
	pausedUntil atomic.Pointer[time.Time]
}

const (
	// maxMerged limits how long one script keeps the server from its other clients.
	maxMerged = 32

	// mergePause is how long calls stay apart after the server has refused a merged one. A proxy
	// that demands one slot refuses them all. An ACL key pattern can refuse one too.
	mergePause = 10 * time.Second
)

// send makes calls in one request, and returns their replies. It repeats some calls in a second one,
// so that each gets the reply that it would have got alone.
func (m *merger) send(ctx context.Context, run redisconn.Runner, calls []*Call) []redisconn.Reply {
	if until := m.pausedUntil.Load(); len(calls) == 1 || !m.single.Load() || until != nil && time.Now().Before(*until) {
		return run(ctx, apart(calls)...)
	}
	groups := groupCalls(calls)
	runs := make([]redisconn.Call, len(groups))
	for i, g := range groups {
		runs[i] = g.merge(calls)
	}
	replies := make([]redisconn.Reply, len(calls))
	var again []int
	var repeated []redisconn.Call
	for k, r := range run(ctx, runs...) {
		g := groups[k]
		// A busy server would refuse each call alone, too.
		refused := len(g) > 1 && r.Value == nil && redisconn.IsAnswer(r.Err) && !redis.HasErrorPrefix(r.Err, "BUSY ")
		if refused {
			m.pausedUntil.Store(new(time.Now().Add(mergePause)))
		}
		for j, i := range g {
			if replies[i] = g.reply(r, j); !refused && replies[i].Value != "alone" {
				continue
			}
			if !refused || redisconn.NotStarted(r.Err) { // after other errors of a proxy, the script may have run
				calls[i].Sends.Forget()
			}
			again, repeated = append(again, i), append(repeated, calls[i].Call)
		}
	}
	if len(again) > 0 {
		for j, r := range run(ctx, repeated...) {
			replies[again[j]] = r
		}
	}
	return replies
}

// A group has the indexes of calls that can be merged.
type group []int

func groupCalls(calls []*Call) (groups []group) {
	for i, c := range calls {
		k := slices.IndexFunc(groups, func(g group) bool { return len(g) < maxMerged && c.mergesWith(calls[g[0]]) })
		if k < 0 {
			k, groups = len(groups), append(groups, make(group, 0, min(len(calls)-i, maxMerged)))
		}
		groups[k] = append(groups[k], i)
	}
	return groups
}

func (c *Call) mergesWith(o *Call) bool {
	return c.Mergeable && o.Mergeable && c.Script == o.Script && len(c.Keys) == len(o.Keys) && len(c.Args) == len(o.Args)
}

// merge returns a run of the script that makes all calls of g.
func (g group) merge(calls []*Call) redisconn.Call {
	run := calls[g[0]].Call
	if len(g) == 1 {
		return run
	}
	run.Keys = make([]string, 0, len(g)*len(run.Keys))
	run.Args = append(make([]any, 0, 2+len(g)*len(run.Args)), "merged calls", len(g))
	for _, i := range g {
		run.Keys, run.Args = append(run.Keys, calls[i].Keys...), append(run.Args, calls[i].Args...)
	}
	return run
}

// reply returns the part of r that belongs to call j of g.
func (g group) reply(r redisconn.Reply, j int) redisconn.Reply {
	if len(g) == 1 {
		return r
	}
	if list, _ := r.Value.([]any); len(list) == 1+len(g) && list[0] == "merged" {
		return redisconn.Reply{Value: list[1+j], Err: r.Err} // see Conn.RunConfirmed
	}
	return redisconn.Reply{Err: cmp.Or(r.Err, redisconn.Unexpected(r.Value))}
}
