package conn

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"example.com/distlock/internal/core/task"
)

// This file decides when a Conn opens connections for a new route.
//
// Suppose that the leader freezes just as a request is sent. At 0.5 s the request times out, and a search sends reads on
// the present route. If the leader is back by 1 s, that is all. Otherwise the search connects to a random member. If that
// is the frozen one, the next follows by 1.3 s. After the election, the first that answers becomes the route.

const (
	// searchPause is the least time between two searches that find nothing, for each endpoint.
	searchPause = time.Second
	// searchOverlap is how much longer than that a search waits for an answer, for slow name lookups and handshakes.
	searchOverlap = 5 * time.Second
	// probePause is the first pause between two reads at a member without a leader.
	probePause = 100 * time.Millisecond
	// headStart is how long an endpoint has for its handshake before a search connects to the next too.
	headStart = 300 * time.Millisecond
	// spares is how many connections a search may open to a single endpoint, unless that refuses them.
	spares = 3
	// maxStreak is how many searches in a row each double the waits of the next, since new connections only add to the
	// work of a cluster that is slow. A streak ends after Conn.streakTime without a search that opens connections.
	maxStreak = 3
)

// A remedy says what to do about a route on which a request has failed.
type remedy int

const (
	noRemedy   remedy = iota // the route has passed a check since the request was sent
	checkRoute               // search for another, but stop as soon as this one works
	leaveRoute               // search for another, since this one passes its checks and fails all the same
)

// suspect starts a search, since a request that was sent on r at this time has failed.
func (c *Conn) suspect(r *route, sent time.Time) {
	remedy := r.fail(sent)
	if remedy != noRemedy {
		c.search(r, remedy)
	}
}

// search looks for a replacement for r in the background, unless a search is running already.
func (c *Conn) search(r *route, remedy remedy) {
	if r.ctx.Err() != nil || c.open.Err() != nil {
		return
	}
	r.searches.Trigger(func() { c.runSearch(r, remedy) })
}

// runSearch returns when the next search may begin. Its checks and detours go on for searchOverlap.
func (c *Conn) runSearch(r *route, remedy remedy) {
	pause := time.Duration(len(c.cli.Endpoints())) * searchPause
	next := time.Now().Add(pause)
	grace, gap := c.patience(r)
	trial, stop := bind(c.open, r.ctx)
	time.AfterFunc(grace+pause+searchOverlap, stop)
	if remedy == checkRoute {
		go func() {
			if poll(trial, func() bool { return c.probe(trial, r) }) {
				r.pass()
				stop()
			}
		}()
	}
	if !task.Sleep(trial, grace) {
		return
	}
	c.tryEndpoints(trial, r, gap)
	// The pause is part of the search, since it ends as soon as r works again or has been replaced.
	task.Sleep(trial, time.Until(next))
	c.extendStreak()
}

// patience returns how long a search waits before its first new connection, and the head start of each.
func (c *Conn) patience(r *route) (grace, gap time.Duration) {
	if r.cc.GetState() != connectivity.Ready {
		return 0, headStart
	}
	// r is connected, so the leader may only have paused. That must cause no new connections.
	doublings := min(c.streak.Load(), maxStreak)
	grace = max(c.timeout(), c.MinTimeout<<doublings)
	return min(grace, c.MinTimeout<<maxStreak), headStart << doublings
}

// extendStreak counts a search that has opened connections. The streak ends unless another follows in time.
func (c *Conn) extendStreak() {
	n := c.streak.Add(1)
	time.AfterFunc(c.streakTime, func() { c.streak.CompareAndSwap(n, 0) })
}

// tryEndpoints begins one detour after the other, until trial ends. It does not wait for them.
//
// It is no task.Race, since the head start of a detour depends on how far that has come. In an election all members
// accept connections, and none can answer. With a fixed head start, a whole fleet would connect to each of them.
func (c *Conn) tryEndpoints(trial context.Context, old *route, gap time.Duration) {
	var previous *grpc.ClientConn
	for _, endpoint := range c.candidates(old) {
		if previous != nil {
			giveHeadStart(trial, previous, gap)
		}
		isOver := trial.Err() != nil || c.cli.Ctx().Err() != nil || old.ctx.Err() != nil
		if isOver {
			return // even a canceled request makes gRPC connect
		}
		cc, err := dialEndpoint(c.cli, endpoint, c.nextAddress(endpoint)...)
		if err != nil {
			continue
		}
		previous = cc
		go c.detour(trial, old, endpoint, cc)
	}
}

// giveHeadStart waits for gap, and longer if cc has finished its handshake by then.
func giveHeadStart(trial context.Context, cc *grpc.ClientConn, gap time.Duration) {
	task.Sleep(trial, task.Jitter(gap))
	if cc.GetState() == connectivity.Ready { // that member is alive, and probably waits for an election
		task.Sleep(trial, task.Jitter(searchPause))
	}
}

// candidates returns the endpoints in random order, so that a fleet spreads over the members. That of r comes last.
func (c *Conn) candidates(r *route) []string {
	endpoints := c.cli.Endpoints()
	if len(endpoints) == 1 && r.cc.GetState() != connectivity.TransientFailure {
		return slices.Repeat(endpoints, spares) // a load balancer may choose the dead member again
	}
	rand.Shuffle(len(endpoints), func(i, j int) { endpoints[i], endpoints[j] = endpoints[j], endpoints[i] })
	if i := slices.Index(endpoints, r.endpoint); i >= 0 {
		endpoints = append(slices.Delete(endpoints, i, i+1), r.endpoint)
	}
	return endpoints
}

// poll calls ok with growing pauses until it returns true. It returns false if ctx ends first.
func poll(ctx context.Context, ok func() bool) bool {
	began := time.Now()
	for !ok() {
		pause := max(probePause, time.Since(began)/4)
		if !task.Sleep(ctx, task.Jitter(pause)) {
			return false
		}
	}
	return true
}
