package redisbackend

import (
	"context"
	"time"

	"example.com/distlock/internal/lib/batch"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/redisnode"
)

// A call is one call of acquire.lua or release.lua, or a precheck. Its keys and arguments are made only
// when it is sent, so that merged calls need no lists of their own.
type call struct {
	form
	lock   *lock
	waiter string // describes the place in the queue; empty if the owner does not wait
	sends  redisconn.Sends
}

// Calls of the same form have the same script, and as many keys and arguments.
type form struct {
	script *redisconn.Script
	deaf   bool // the waiter gets no notifications
	shared bool
}

func (f form) mergeable() bool { return !f.shared && f.script != precheckScript }

func (l *lock) newCall(script *redisconn.Script, waiter string) *call {
	return &call{
		form:   form{script, waiter != "" && l.d.notifier.deaf.Load(), l.shared()},
		lock:   l,
		waiter: waiter,
		sends:  redisconn.Sends{TTL: l.TTL, Before: l.late},
	}
}

// appendTo appends the keys and arguments of c to those of run.
func (c *call) appendTo(run *redisconn.Call) {
	l, d := c.lock, c.lock.d
	run.Keys = d.layout.AppendKeys(run.Keys, l.Name, l.Owner)
	if c.script == acquireScript {
		run.Args = append(run.Args, l.Owner, l.TTL.Milliseconds(), &c.sends, l.Metadata, c.waiter)
	} else {
		run.Args = append(run.Args, l.Owner, &c.sends, redisconn.PublishCommand(d.shards.sharded()))
	}
	if d.quarantine > 0 {
		run.Keys = append(run.Keys, d.layout.Server(redisnode.Bucket(l.Name)), d.layout.Leases(l.Name))
	}
	if d.quarantine > 0 || c.deaf {
		run.Args = append(run.Args, d.quarantine.Milliseconds(), c.deaf)
	}
}

// alone returns a run of the script that makes only c.
func (c *call) alone() redisconn.Call {
	if c.script == precheckScript {
		return c.lock.extendCall(redisnode.PrecheckTTL)
	}
	run := redisconn.Call{Script: c.script, Keys: make([]string, 0, 7), Args: make([]any, 0, 7)}
	c.appendTo(&run)
	switch l := c.lock; {
	case !c.shared:
		return run
	case c.script == acquireScript:
		return l.d.forSharers(sharerAcquireScript, l.Name, run)
	default:
		return l.d.forSharers(sharerReleaseScript, l.Name, run)
	}
}

// newBatcher returns a Batcher that lets callers share round trips: the calls that are made while
// requests are in flight go together in the next one.
//
// go-redis can pipeline by itself, but that part of its API is experimental. More connections would not
// help: each lock would still cost the server two system calls to read and two to write, which is most of
// its time.
func newBatcher[C any](send func(context.Context, []C) []redisconn.Reply) *batch.Batcher[C, redisconn.Reply] {
	const requests, size = 4, 256 // with more requests in flight, each would carry fewer calls
	b := batch.New(requests, size, send)
	b.Even, b.Pooled = true, true
	return b
}

// sharedCalls gathers the calls to a single server.
type sharedCalls = batch.Batcher[*call, redisconn.Reply]

// shareCalls returns sharedCalls. The replicas must confirm their writes as ack says.
func (d *redisDriver) shareCalls(ack ReplicaAck) *sharedCalls {
	run := func(ctx context.Context, runs ...redisconn.Call) []redisconn.Reply { return d.run(ctx, ack, runs...) }
	return newBatcher(func(ctx context.Context, calls []*call) []redisconn.Reply { return d.merger.send(ctx, run, calls) })
}

// call makes one call. If ctx ends first, call returns soon, and copies of the request that
// go-redis sends later have no effect.
func (d *redisDriver) call(ctx context.Context, via *sharedCalls, c *call) redisconn.Reply {
	defer d.callers.Add(-1)
	few := d.callers.Add(1) <= fewCallers
	if d.shards != nil {
		defer c.sends.Withdraw()               // a request to an old primary may still be running
		if few || c.script == precheckScript { // sendShared needs the keys of queue.lua
			return d.runUnconfirmed(ctx, c.alone())[0]
		}
		done := d.discovery.watch()
		r := d.shards.share(ctx, c.alone())
		done(r.Err)
		r.Err = d.failure(r.Err)
		return r
	}
	if few && d.canCallDirectly(via) {
		if r, ok := d.callDirectly(ctx, c.alone()); ok {
			return r
		}
	}
	began := time.Now()
	r, _, err := via.Do(ctx, c)
	if err != nil {
		c.sends.Withdraw()
		return redisconn.Reply{Err: d.failure(err)}
	}
	d.took.Store(int64(time.Since(began)))
	return r
}
