package redisconn

import (
	"cmp"
	"context"
	_ "embed"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

//go:embed merge.lua
var mergeSource string

// Mergeable returns a script that calls function(KEYS, ARGV, merged) of source. A proxy may choose the
// server by the first key only. So if merged is true, the function must return nil unless it finds proof
// that its keys belong on this server.
func Mergeable(source, function string) *Script {
	return NewScript(source + "local call = " + function + "\n" + withoutComments(mergeSource))
}

// A Merger turns the calls of a request into few runs of their scripts; see merge.lua. For both
// client and server, starting a script costs about as much as the work for one call.
//
// The keys of a merged call are in different slots, so use it only for a server that says that it has them all.
type Merger struct {
	pausedUntil atomic.Pointer[time.Time]
}

const (
	// maxMerged limits how long one script keeps the server from its other clients.
	maxMerged = 32

	// mergePause is how long calls stay apart after the server has refused a merged one. A proxy
	// that demands one slot refuses them all. An ACL key pattern can refuse one too.
	mergePause = 10 * time.Second
)

// Send makes calls in one request, and returns their replies. It repeats some calls in a second one,
// so that each gets the reply that it would have got alone.
func (m *Merger) Send(ctx context.Context, run Runner, calls []Call) []Reply {
	if until := m.pausedUntil.Load(); len(calls) == 1 || until != nil && time.Now().Before(*until) {
		return run(ctx, calls...)
	}
	groups := groupCalls(calls)
	runs := make([]Call, len(groups))
	for i, g := range groups {
		runs[i] = g.merge(calls)
	}
	replies := make([]Reply, len(calls))
	var again []int
	var repeated []Call
	for k, r := range run(ctx, runs...) {
		g := groups[k]
		// A busy server would refuse each call alone, too.
		refused := len(g) > 1 && r.Value == nil && IsAnswer(r.Err) && !redis.HasErrorPrefix(r.Err, "BUSY ")
		if refused {
			m.pausedUntil.Store(new(time.Now().Add(mergePause)))
		}
		for j, i := range g {
			if replies[i] = g.reply(r, j); !refused && replies[i].Value != "alone" {
				continue
			}
			if !refused || NotStarted(r.Err) { // after other errors of a proxy, the script may have run
				forgetSend(calls[i].Args)
			}
			again, repeated = append(again, i), append(repeated, calls[i])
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

// groupCalls keeps the order of calls with the same first key, such as a release and the next request for its lock.
func groupCalls(calls []Call) (groups []group) {
	latest := make(map[string]int, len(calls)) // the group of each first key
	for i, c := range calls {
		k := len(groups)
		if c.Mergeable {
			for k = latest[c.Keys[0]]; k < len(groups) && !groups[k].takes(c, calls); {
				k++
			}
		}
		if k == len(groups) {
			groups = append(groups, nil)
		}
		groups[k], latest[c.Keys[0]] = append(groups[k], i), k
	}
	return groups
}

// takes reports whether g has room for c, which is Mergeable.
func (g group) takes(c Call, calls []Call) bool {
	first := calls[g[0]]
	return len(g) < maxMerged && first.Mergeable && c.Script == first.Script && len(c.Keys) == len(first.Keys) && len(c.Args) == len(first.Args)
}

// merge returns a run of the script that makes all calls of g.
func (g group) merge(calls []Call) Call {
	run := calls[g[0]]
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
func (g group) reply(r Reply, j int) Reply {
	if len(g) == 1 {
		return r
	}
	if list, _ := r.Value.([]any); len(list) == 1+len(g) && list[0] == "merged" {
		return Reply{Value: list[1+j], Err: r.Err} // with an error if too few replicas have confirmed it
	}
	return Reply{Err: cmp.Or(r.Err, Unexpected(r.Value))}
}
