// Package conn owns the connection of redisbackend to a single server, to the primary behind Sentinels, or
// to a Cluster. It batches calls, waits for replicas, follows failovers, keeps subscriptions alive, and
// names the server in errors. It knows nothing of locks.
package conn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/batch"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/redisconn"
)

// A Conn runs scripts through a client of go-redis. Its errors name the server, and are a
// driver.PermanentError if retrying cannot fix them.
type Conn struct {
	Client   redis.UniversalClient
	Name     string             // of the server, if Client does not tell it; set it before the first call
	Dials    *redisconn.Dials   // of Client, if it is from a URL; likewise
	Locator  *redisconn.Locator // of Client, if it is from a URL with Sentinels; likewise
	ProbeKey string             // a key that the user may write; likewise

	// KeepListening reports whether a connection without subscriptions stays open for the next waiter. Set it before the
	// first call.
	KeepListening func() bool

	closed context.Context
	cancel context.CancelCauseFunc

	ack       Ack
	shards    *shards    // nil unless Client is a ClusterClient
	discovery *discovery // nil unless Client uses Sentinels
	successor *search    // for that of a primary that refuses writes
	merger    redisconn.Merger
	single    atomic.Bool // see Topology
	plain     *lane       // not used with shards, which has one for each primary
	confirmed *lane       // for the calls that replicas must confirm

	subscriber   *redisconn.Subscriber[*waiter]
	unsubscribed atomic.Bool // see Unsubscribed

	ackRequests task.Shared[[]redis.Cmder] // see AskReplicas

	check atomic.Pointer[primaryCheck] // nil unless PrepareCheck was called
}

// An Ack says that N replicas must confirm a write within Timeout. With a ClusterClient, N must be 0.
type Ack struct {
	N       int
	Timeout time.Duration
	Channel string // without subscribers; see RunConfirmed
}

// New returns a Conn. It sends no request.
func New(client redis.UniversalClient, ack Ack) *Conn {
	c := &Conn{Client: client, ack: ack}
	c.closed, c.cancel = context.WithCancelCause(context.Background())
	c.discovery = c.discoveryForClient()
	c.successor = c.newSuccessorSearch()
	if cluster, ok := client.(*redis.ClusterClient); ok {
		c.shards = newShards(c.closed, cluster, c.newLane)
	}
	c.subscriber = c.newSubscriber()
	single, _ := client.(*redis.Client)
	c.plain, c.confirmed = c.newLane(single), c.newLane(nil)
	return c
}

// A Topology is what the server has said about itself.
type Topology struct {
	Standalone bool // it is not in a Cluster, even if the client is a ClusterClient
	Single     bool // it has all keys, and so is no proxy for several servers

	PlainChannels bool // it is too old for the sharded channels of a Cluster
}

// SetTopology tells c what a check of the server has found.
func (c *Conn) SetTopology(t Topology) {
	if c.shards != nil {
		c.shards.standalone.Store(t.Standalone)
		c.shards.plainChannels.Store(t.PlainChannels)
	}
	c.single.Store(t.Single)
}

// Sharded reports whether the servers are a Cluster.
func (c *Conn) Sharded() bool { return c.shards.sharded() }

// ShardedChannels reports whether messages are sent with SPUBLISH.
func (c *Conn) ShardedChannels() bool { return c.shards.ShardedChannels() }

// Routed reports whether the client chooses a primary for each key.
func (c *Conn) Routed() bool { return c.shards != nil }

// Primary returns the client for the primary that has key. It is nil unless c is Routed and knows one.
func (c *Conn) Primary(ctx context.Context, key string) *redis.Client {
	if c.shards == nil {
		return nil
	}
	return c.shards.Primary(ctx, key)
}

// Do runs request, which uses the Client itself. If that gets no reply, c looks for a new primary.
func (c *Conn) Do(request func() error) error {
	done := c.discovery.watch()
	err := request()
	done(err)
	return c.Failure(err)
}

// Run makes calls in one round trip of their own. It returns when ctx ends, at the latest.
func (c *Conn) Run(ctx context.Context, calls ...redisconn.Call) []redisconn.Reply {
	return c.runOrLeave(ctx, calls, unconfirmed)
}

// RunConfirmed is like Run, but also waits for the replicas. If too few confirm the writes, each Reply
// has both a Value and an Err. That error is never permanent, since the caller may have to undo a write.
// The same goes for a primary that may have been replaced; see primaryCheck.
func (c *Conn) RunConfirmed(ctx context.Context, calls ...redisconn.Call) (replies []redisconn.Reply) {
	err := c.checked(ctx, func() bool {
		replies = c.runOrLeave(ctx, calls, confirmed)
		return slices.ContainsFunc(replies, succeeded)
	})
	if replies == nil {
		replies = make([]redisconn.Reply, len(calls))
	}
	for i, r := range replies {
		replies[i].Err = cmp.Or(r.Err, err)
	}
	c.noticeWrites(replies...)
	return replies
}

func succeeded(r redisconn.Reply) bool { return r.Err == nil }

// runOrLeave is like run, but lets the caller leave a request that lingers.
func (c *Conn) runOrLeave(ctx context.Context, calls []redisconn.Call, mode writeMode) []redisconn.Reply {
	if c.shards != nil { // shards.try does that, and keeps the replies of the other shards
		return c.run(ctx, calls, mode)
	}
	replies, err := task.Await(ctx, func() ([]redisconn.Reply, error) { return c.run(ctx, calls, mode), nil })
	if err != nil {
		return slices.Repeat([]redisconn.Reply{{Err: c.Failure(err)}}, len(calls))
	}
	return replies
}

// A writeMode says whether the writes of a request must be confirmed; see RunConfirmed.
type writeMode int

const (
	unconfirmed writeMode = iota
	confirmed
)

// run makes calls in one round trip. If that gets no reply, c looks for a new primary.
func (c *Conn) run(ctx context.Context, calls []redisconn.Call, mode writeMode) []redisconn.Reply {
	done := c.discovery.watch()
	var replies, waits []redisconn.Reply
	check := c.check.Load()
	switch {
	case c.shards != nil:
		replies = c.shards.run(ctx, calls)
	case mode == confirmed && check.due():
		replies, waits = c.runAndReport(ctx, check, calls)
	case mode == confirmed && c.ack.N > 0:
		replies, waits = redisconn.RunAll(redisconn.Linger(ctx, c.Client), c.Client, calls, func(p redis.Pipeliner) *redis.Cmd { return c.wait(ctx, p) })
	default:
		replies, _ = redisconn.RunAll(redisconn.Linger(ctx, c.Client), c.Client, calls, nil)
	}
	tooFewAcks := c.ack.check(waits)
	var failed error
	for i, r := range replies {
		failed = cmp.Or(r.Err, failed)
		replies[i].Err = cmp.Or(c.Failure(r.Err), tooFewAcks)
	}
	done(failed)
	return replies
}

// check returns an error unless each of these replies to WAIT counts enough replicas.
func (a Ack) check(waits []redisconn.Reply) (all error) {
	for _, wait := range waits {
		n, err := wait.Count()
		if err == nil && n < a.N {
			err = fmt.Errorf("%d of %d replicas confirmed the write within %v; bring them back, and demand fewer only if no other server was promoted", n, a.N, a.Timeout)
		}
		all = errors.Join(all, err)
	}
	return all
}

// wait appends WAIT to a pipeline, since it covers only the writes of its own connection.
func (c *Conn) wait(ctx context.Context, p redis.Pipeliner) *redis.Cmd {
	// On newer servers, WAIT returns at once after a script that has changed nothing. A message goes to
	// the replicas too, even from a full server.
	p.Do(ctx, "PUBLISH", c.ack.Channel, "")
	return p.Do(ctx, "WAIT", c.ack.N, c.ack.Timeout.Milliseconds())
}

// runAndReport makes calls that the replicas may have to confirm, and gets the report for check in the same round trip.
func (c *Conn) runAndReport(ctx context.Context, check *primaryCheck, calls []redisconn.Call) (replies, waits []redisconn.Reply) {
	var info *redis.Cmd
	sent := sighting{check.primary(), time.Now()}
	replies, waits = redisconn.RunAll(redisconn.Linger(ctx, c.Client), c.Client, calls, func(p redis.Pipeliner) *redis.Cmd {
		if info = p.Do(ctx, "INFO", "replication"); c.ack.N > 0 {
			return c.wait(ctx, p)
		}
		return info
	})
	if text, err := info.Text(); err == nil || redisconn.Refused(err) {
		check.record(sent, text)
	}
	if c.ack.N == 0 {
		return replies, nil
	}
	return replies, waits
}

// AskReplicas makes the replicas acknowledge at once, in the background. WAIT does that after a write on
// its connection, so AskReplicas sets the expiry of key. It only saves time. So there is one request at
// a time, and none again if the user may not call WAIT.
func (c *Conn) AskReplicas(ctx context.Context, key string, expiry time.Duration) {
	forbidden := func(last *task.Attempt[[]redis.Cmder]) bool { return redis.HasErrorPrefix(last.Err(), "NOPERM") }
	c.ackRequests.JoinUnless(ctx, forbidden, func() ([]redis.Cmder, error) {
		p := c.Client.Pipeline()
		if primary := c.Primary(ctx, key); primary != nil {
			p = primary.Pipeline()
		}
		p.PExpire(ctx, key, expiry)
		p.Do(ctx, "WAIT", 1, 1)
		return p.Exec(ctx)
	})
}

// Pools changes when a client opens or closes a connection. go-redis does not report that, except to
// hooks, which could never be removed from the user's client.
type Pools [2]struct{ opened, open uint32 }

// PoolsOf reads the statistics of a client. It sends no request.
func PoolsOf(c redis.UniversalClient) (p Pools) {
	s := c.PoolStats()
	if s == nil {
		return p
	}
	p[0].opened, p[0].open = s.Misses, s.TotalConns
	if s := s.PipelineStats; s != nil {
		p[1].opened, p[1].open = s.Misses, s.TotalConns
	}
	return p
}

// Close ends the goroutines of c. It leaves the Client open.
func (c *Conn) Close() {
	c.cancel(batch.ErrClosed)
	c.subscriber.Close()
	c.plain.batcher.Close()
	c.confirmed.batcher.Close()
}
