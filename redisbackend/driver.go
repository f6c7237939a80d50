package redisbackend

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/redisnode"
	"example.com/distlock/internal/lib/serverurl"
)

var capabilities = driver.Capabilities{
	Backend:    "redis",
	Fencing:    true,
	FIFO:       true,
	LockTTL:    true,
	Push:       true,
	Inspect:    true,
	Marks:      true,
	List:       true,
	Sharing:    true,
	MinTTL:     10 * time.Millisecond, // a third of it is enough for one renewal in a data center
	MaxTTL:     10 * 365 * 24 * time.Hour,
	TTLQuantum: time.Millisecond,
	Prompt:     true,
}

// redisDriver implements driver.Driver, driver.BatchRenewer, driver.Notifier and
// driver.Inspector.
type redisDriver struct {
	c          redis.UniversalClient
	ownsClient bool           // Close closes c
	name       string         // of the server, if c does not tell it
	sentinels  *serverurl.URL // for Audit; nil unless a URL with Sentinels has opened the driver
	scoped     bool           // Wipe is allowed
	opt        Options
	quarantine redisnode.Quarantine
	starter    redisnode.QuarantineStarter
	layout     redisnode.Layout
	id         string // of this client, in the names of its inboxes
	warn       func(error)
	shards     *shards    // nil unless c is a ClusterClient
	discovery  *discovery // nil unless c uses Sentinels
	notifier   *notifier
	ledger     ledger
	monitor    *monitor
	merger     merger
	prechecks  redisnode.Prechecks
	acquires   *sharedCalls // not used with shards, which has one for each primary
	releases   *sharedCalls // the same as acquires, unless replicas must confirm acquires
	asking     atomic.Bool  // see askReplicas
	callers    atomic.Int32 // in call
	took       atomic.Int64 // duration of the last shared call that had a reply, a time.Duration
}

var (
	_ driver.BatchRenewer = (*redisDriver)(nil)
	_ driver.Notifier     = (*redisDriver)(nil)
	_ driver.Warner       = (*redisDriver)(nil)
	_ driver.Inspector    = (*redisDriver)(nil)
)

// Capabilities implements driver.Driver.
func (d *redisDriver) Capabilities() driver.Capabilities { return d.quarantine.Limit(capabilities) }

// OnWarning implements driver.Warner.
func (d *redisDriver) OnWarning(warn func(error)) { d.warn = warn }

// queueCommands are the commands that the queue needs, for redisnode.Probe.
var queueCommands = []string{"ZADD 0 x", "ZRANGE 0 0", "ZREM x", "HSET x x", "HGET x", "HDEL x", "HVALS", "HRANDFIELD"}

// Check implements driver.Driver.
func (d *redisDriver) Check(ctx context.Context) error {
	done := d.discovery.watch()
	report, err := redisnode.Probe(ctx, d.c, d.layout, wire, queueCommands...)
	done(err)
	if err == nil && d.opt.ReplicaAck.N > 0 {
		_, err = redisconn.ReplyTo(d.c.Do(ctx, "WAIT", 0, 0)).Count() // fails if the user may not call WAIT
	}
	if err != nil {
		return d.failure(err)
	}
	if d.quarantine > 0 {
		if err := redisnode.Observe(ctx, d.runUnconfirmed, d.layout, 0); err != nil {
			return err
		}
	}
	for _, w := range report.Warnings {
		d.warn(errors.New(w))
	}
	if d.shards != nil {
		d.shards.standalone.Store(report.Standalone)
	}
	d.merger.single.Store(report.Single)
	d.monitor.start(report.ReplicationID)
	return nil
}

// runUnconfirmed is run for calls that no replica needs to confirm.
func (d *redisDriver) runUnconfirmed(ctx context.Context, calls ...redisconn.Call) []redisconn.Reply {
	return d.run(ctx, ReplicaAck{}, calls...)
}

// run makes all calls in one round trip. If ack is set and too few replicas confirm the writes,
// each Reply has both a Value and an Err.
func (d *redisDriver) run(ctx context.Context, ack ReplicaAck, calls ...redisconn.Call) []redisconn.Reply {
	var unconfirmed error
	var waits []*redis.Cmd
	var then func(redis.Pipeliner)
	if ack.N > 0 { // in the same pipeline, since WAIT covers only writes of its own connection
		then = func(p redis.Pipeliner) { waits = append(waits, p.Do(ctx, "WAIT", ack.N, ack.Timeout.Milliseconds())) }
	}
	var replies []redisconn.Reply
	done := d.discovery.watch()
	if d.shards != nil { // which excludes ack
		replies = d.shards.run(ctx, calls)
	} else {
		replies = redisconn.RunAll(ctx, d.c, calls, then)
	}
	for _, wait := range waits {
		n, err := redisconn.ReplyTo(wait).Count()
		if err == nil && n < ack.N {
			err = &errUnconfirmed{n, ack}
		}
		unconfirmed = errors.Join(unconfirmed, err)
	}
	var failed error
	for i, r := range replies {
		if r.Err != nil {
			failed = r.Err
			replies[i].Err = d.failure(r.Err)
		} else {
			// Not a PermanentError: the lock may have been acquired and must be released.
			replies[i].Err = unconfirmed
		}
	}
	done(failed)
	return replies
}

// Close implements driver.Driver. It leaves the user's Redis client open.
func (d *redisDriver) Close(context.Context) error {
	d.discovery.close()
	d.monitor.close()
	d.notifier.close()
	if d.shards != nil {
		d.shards.close()
	}
	d.acquires.Close()
	d.releases.Close()
	if d.ownsClient {
		return d.c.Close()
	}
	return nil
}
