package redisbackend

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/core/throttle"
	"example.com/distlock/internal/optional"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/redisbackend/internal/conn"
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

// backend implements driver.Driver.
type backend struct {
	conn      *conn.Conn
	opt       Options
	layout    redisnode.Layout
	id        string // of this client, in the names of its inboxes
	warn      func(error)
	guard     *redisnode.Guard
	prechecks redisnode.Prechecks
	ledger    ledger
	monitor   *monitor
	version   atomic.Pointer[redisnode.Version] // of the server; nil until Check has succeeded

	// A merged acquire in a bucket without a clock must be repeated alone, and all calls of its request wait for that
	// round trip. So calls are merged only in the buckets in which this Client has been granted a lock.
	granted [redisnode.Buckets]atomic.Bool

	// These are set only if a URL has opened the driver.
	ownsClient bool           // Close closes the client
	sentinels  *serverurl.URL // nil without Sentinels
	scoped     bool           // Wipe is allowed
}

var (
	_ driver.BatchRenewer  = (*backend)(nil)
	_ driver.Notifier      = (*backend)(nil)
	_ driver.Warner        = (*backend)(nil)
	_ driver.Extender      = (*backend)(nil)
	_ optional.Detacher    = (*lock)(nil)
	_ optional.BatchReader = (*backend)(nil)
	_ optional.Doubter     = (*backend)(nil)
	_ optional.Pinger      = (*backend)(nil)
	_ optional.Quarantiner = (*backend)(nil)
	_ optional.Recoverer   = (*backend)(nil)
	_ optional.Sharder     = (*backend)(nil)
)

// Capabilities implements driver.Driver.
func (b *backend) Capabilities() driver.Capabilities { return capabilities }

// Quarantine implements optional.Quarantiner.
func (b *backend) Quarantine() quarantine.Policy { return b.guard.Policy }

// OnHolding implements optional.Quarantiner.
func (b *backend) OnHolding(holding func() bool) { b.guard.Holding = holding }

// OnDoubt implements optional.Doubter.
func (b *backend) OnDoubt(recheck func()) { b.guard.Recheck = recheck }

// String names the server in the errors of the core.
func (b *backend) String() string { return b.conn.String() }

// MayRecover reports whether the eviction policy may be changed, or the program's client may get new credentials.
// distlock.Open knows the latter for a URL.
func (b *backend) MayRecover(err error) bool {
	return errors.Is(err, redisnode.ErrMarksEvicted) || !b.ownsClient && redisconn.RotationOf(b.conn.Client).MayRecover(err)
}

// ShardThrottle lets the Client limit its requests to each shard of a Cluster separately.
func (b *backend) ShardThrottle(ctx context.Context, name string) *throttle.Throttle {
	if !b.conn.Sharded() {
		return nil
	}
	return b.conn.Throttle(ctx, b.layout.Lock(name))
}

// OnWarning implements driver.Warner.
func (b *backend) OnWarning(warn func(error)) { b.warn = warn }

// queueCommands are the commands that the queue needs, for redisnode.Probe.
var queueCommands = []string{"ZADD 0 x", "ZRANGE 0 0", "ZREM x", "HSET x x", "HGET x", "HDEL x", "HVALS", "HRANDFIELD"}

// Check implements driver.Driver.
func (b *backend) Check(ctx context.Context) error {
	if b.sentinels != nil && b.guard.Policy.Length > 0 && !b.layout.Visitor {
		b.conn.PrepareCheck(b.sentinels, b.guard.Policy.Length, b.warn)
	}
	var report redisnode.Report
	err := b.conn.Do(func() (err error) {
		report, err = b.guard.Probe(ctx, formatVersion, queueCommands...)
		if err == nil && b.opt.ReplicaAck.N > 0 {
			_, err = redisconn.ReplyTo(b.conn.Client.Do(ctx, "WAIT", 0, 0)).Count() // fails if the user may not call WAIT
		}
		return err
	})
	if err != nil {
		return err
	}
	if b.mayStayOnOldPrimary(report) {
		return errOwnSentinelClient
	}
	for _, w := range report.Warnings {
		b.warn(errors.New(w))
	}
	b.version.Store(&report.Version)
	b.conn.SetTopology(conn.Topology{Standalone: report.Standalone, Single: report.Single, PlainChannels: !report.Version.HasShardedChannels()})
	b.monitor.start(report.ReplicationID)
	return nil
}

// mayStayOnOldPrimary reports whether nothing would keep the Client from a primary that the Sentinels have replaced. No
// quarantine outlasts that.
func (b *backend) mayStayOnOldPrimary(primary redisnode.Report) bool {
	ownSentinelClient := b.sentinels == nil && redisconn.UsesSentinels(b.conn.Client)
	return ownSentinelClient && b.guard.On() && b.opt.ReplicaAck.N == 0 && !primary.StopsItself
}

var errOwnSentinelClient = redisconn.Permanentf("with your own Sentinel client, a primary that is cut off would go on granting locks after it has been replaced; " +
	"open a URL such as redis+sentinel://s1,s2,s3/mymaster instead, or give all servers min-replicas-to-write and Redis 6.2.7 or newer, or set Options.ReplicaAck, " +
	"or set Options.NoQuarantine and accept that a lock can get two holders after a failover or restart")

// Close implements driver.Driver. It leaves the user's Redis client open.
func (b *backend) Close(ctx context.Context) error {
	b.guard.Close(ctx)
	b.monitor.cancel()
	b.conn.Close()
	if b.ownsClient {
		return b.conn.Client.Close()
	}
	return nil
}
