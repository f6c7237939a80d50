package redisbackend

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/redisnode"
)

// A merger turns the calls of a request into few runs of their scripts; see merge.lua. For both
// client and server, starting a script costs about as much as the work for one lock.
//
// The keys of a merged call are in different slots, so that needs a server that has them all.
//
// Only a call that was routed alone creates its bucket's counter. So the counter shows a merged call that
// it has come to the right server.
//
// Separate short scripts for free locks would save the server another 15 %, but each contended lock would
// need a second round trip.
type merger struct {
	single      atomic.Bool  // see redisnode.Report
	pausedUntil atomic.Int64 // a time.Duration since origin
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
func (m *merger) send(ctx context.Context, run redisnode.Runner, calls []*call) []redisconn.Reply {
	if len(calls) == 1 || !m.single.Load() || time.Since(origin) < time.Duration(m.pausedUntil.Load()) {
		runs := make([]redisconn.Call, len(calls))
		for i, c := range calls {
			runs[i] = c.alone()
		}
		return run(ctx, runs...)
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
			m.pausedUntil.Store(int64(time.Since(origin) + mergePause))
		}
		for j, i := range g {
			if replies[i] = g.reply(r, j); !refused && replies[i].Value != "alone" {
				continue
			}
			if !refused || redisconn.NotStarted(r.Err) { // after other errors of a proxy, the script may have run
				calls[i].sends.Forget()
			}
			again, repeated = append(again, i), append(repeated, calls[i].alone())
		}
	}
	if len(again) > 0 {
		for j, r := range run(ctx, repeated...) {
			replies[again[j]] = r
		}
	}
	return replies
}

// A group has the indexes of calls of the same form.
type group []int

func groupCalls(calls []*call) (groups []group) {
	for i, c := range calls {
		k := slices.IndexFunc(groups, func(g group) bool { return len(g) < maxMerged && c.mergeable() && calls[g[0]].form == c.form })
		if k < 0 {
			k, groups = len(groups), append(groups, make(group, 0, min(len(calls)-i, maxMerged)))
		}
		groups[k] = append(groups[k], i)
	}
	return groups
}

// merge returns a run of the script that makes all calls of g.
func (g group) merge(calls []*call) redisconn.Call {
	run := calls[g[0]].alone()
	if others := len(g) - 1; others > 0 {
		run.Keys, run.Args = slices.Grow(run.Keys, others*len(run.Keys)), slices.Grow(run.Args, others*len(run.Args)+1)
		for _, i := range g[1:] {
			calls[i].appendTo(&run)
		}
		run.Args = append(run.Args, len(g))
	}
	return run
}

// reply returns the part of r that belongs to call j of g.
func (g group) reply(r redisconn.Reply, j int) redisconn.Reply {
	if len(g) == 1 {
		return r
	}
	if list, _ := r.Value.([]any); len(list) == 1+len(g) && list[0] == "merged" {
		return redisconn.Reply{Value: list[1+j], Err: r.Err} // see redisDriver.run
	}
	return redisconn.Reply{Err: cmp.Or(r.Err, redisconn.Unexpected(r.Value))}
}
