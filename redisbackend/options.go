package redisbackend

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/redisbackend/internal/conn"
)

// The driver does not shorten the timeouts of the user's client. With a limit of 1 s for each reply,
// go-redis would soon repeat a request after a connection has died silently. But if a busy server needed
// longer, no request would succeed, and held locks would be lost. ConnMaxIdleTime avoids dead connections
// without this risk.

// Options configure New. The zero value and nil mean the defaults.
type Options struct {
	// Prefix is the first part of all keys and channels. Clients exclude each other only if
	// they use the same prefix on the same server. It must be valid UTF-8, have 1 to 64
	// bytes, and contain no braces. Default: "distlock".
	Prefix string

	// ReplicaAck makes replicas confirm each lock. Default: off.
	ReplicaAck ReplicaAck

	// Quarantine keeps a lock exclusive when the server loses it. A server that may have lost locks, because
	// it was restarted, flushed or promoted, grants none for this time. And no holder goes on for longer
	// without reaching the server, whatever its TTL. The server still renews the locks that it has.
	// Meanwhile Lock waits, and TryLock returns an error that matches distlock.ErrUnavailable.
	//
	// Choose a longer one if locks must outlast longer outages, and give it to all clients of the prefix.
	// It then counts from when a client first sees the server, so a new server or prefix begins with
	// the whole pause too. docs/deploying/redis.md has the exact conditions.
	//
	// Default: 30 s, and 20 s more after a promotion. A restart counts from the server's start,
	// and a new or flushed server on loopback pauses for only 1.5 s.
	Quarantine time.Duration

	// NoQuarantine chooses availability instead, as quarantine=0 does in a URL. No call pauses, but a
	// restart, failover, flush or eviction can give a lock two holders. Without it, the first call fails on a
	// server that refuses INFO, or whose INFO has neither master_replid nor run_id. Default: false.
	NoQuarantine bool
}

// ReplicaAck requires that N replicas confirm each acquire and each renewal within Timeout.
// Without the confirmation, Lock retries, TryLock returns an error, and a renewal does not
// extend the holder's deadline. Each confirmation takes a round trip from the primary to its
// replicas. While fewer than N replicas answer, nobody can acquire a lock, and no error matches
// distlock.ErrHeld. ReplicaAck is not supported for a Cluster.
//
// In a failover, a replica that has not confirmed the last writes can become the primary. So
// a failover can still lose locks, unless N is the number of all replicas.
type ReplicaAck struct {
	// N is the number of replicas that must confirm. Default: 0, which means off.
	N int

	// Timeout must be at least 1 ms and shorter than the ReadTimeout of the Redis client.
	// Keep it well below a third of the TTL, which is the time limit for one attempt.
	// Default: 500 ms.
	Timeout time.Duration
}

const defaultPrefix = "distlock"

// New returns a [distlock.Client] that keeps its locks on the server of c. New sends no
// request: the Client checks the server before the first lock.
//
// A URL sets up go-redis by itself. For c, these settings are best:
//
//   - ContextTimeoutEnabled, so that distlock decides when a request ends, and a DialTimeout well
//     below the TTL, such as 2 s. Leave retries on: a repeated request acquires the lock only once.
//   - ConnMaxIdleTime, if a firewall drops idle connections.
//   - With Sentinel, a ReadTimeout of half the DialTimeout, to leave a silent Sentinel sooner. ReadOnly
//     and ReplicaOnly must be off. The Client cannot ask the Sentinels of c whether the primary has been
//     replaced, so prefer a redis+sentinel:// URL. Otherwise the first call fails, unless the primary has
//     min-replicas-to-write, or o has ReplicaAck or NoQuarantine. The settings are in
//     docs/deploying/redis-replicas.md#where-the-primary-must-stop-itself.
//   - With a Cluster, a ReadTimeout well below the TTL, DisableRoutingPolicies, a DialerRetries of 1,
//     and neither ReadOnly nor routing options. Otherwise a dead node holds up calls.
//
// A type that wraps a *redis.Client should embed it, or the Client cannot see its address and may stay at
// a silent Sentinel. Hooks do not always see the values of a caller's context, since calls share requests.
//
// Create one Client and share it: each new one checks the server again, and needs its own connection to wait.
// Keep c open until you have closed the Client. Closing the Client does not close c.
//
// If an argument is invalid, the error matches distlock.ErrInvalid. That includes a Ring and a MultiDBClient, which can
// send the requests for one lock to different servers.
func New(c redis.UniversalClient, o *Options, opts ...distlock.Option) (*distlock.Client, error) {
	b, err := newBackend(c, o)
	if err != nil {
		return nil, fmt.Errorf("%w: redisbackend: %w", distlock.ErrInvalid, err)
	}
	return distlock.New(b, opts...)
}

func newBackend(c redis.UniversalClient, o *Options) (*backend, error) {
	opt := Options{}
	if o != nil {
		opt = *o
	}
	opt.Prefix = cmp.Or(opt.Prefix, defaultPrefix)
	opt.ReplicaAck.Timeout = cmp.Or(opt.ReplicaAck.Timeout, 500*time.Millisecond)
	layout := redisnode.Layout{Prefix: opt.Prefix}
	if err := redisconn.CheckClient(c); err != nil {
		return nil, fmt.Errorf("client %w", err)
	}
	if err := layout.Check(); err != nil {
		return nil, fmt.Errorf("Options.Prefix %w", err)
	}
	if err := opt.ReplicaAck.check(c); err != nil {
		return nil, fmt.Errorf("Options.ReplicaAck%w", err)
	}
	policy, err := quarantine.New(opt.Quarantine, opt.NoQuarantine, capabilities)
	if err != nil {
		return nil, err
	}
	ack := conn.Ack{N: opt.ReplicaAck.N, Timeout: opt.ReplicaAck.Timeout, Channel: layout.Prefix + ":ack"}
	b := &backend{conn: conn.New(c, ack), opt: opt, layout: layout, id: rand.Text(), warn: func(error) {}}
	b.guard = redisnode.NewGuard(policy, c, b.conn.Run, &b.layout)
	b.guard.Takeovers = true
	b.conn.ProbeKey = layout.Probe()
	b.conn.KeepListening = func() bool { return b.ownsClient || b.ledger.inUse() }
	b.monitor = newMonitor(b)
	b.ledger.wake = b.monitor.schedule
	return b, nil
}

func (a ReplicaAck) check(c redis.UniversalClient) error {
	single, ok := c.(*redis.Client)
	switch {
	case a.N < 0:
		return fmt.Errorf(".N is %d; it must not be negative", a.N)
	case a.Timeout < time.Millisecond: // for WAIT, 0 ms means no limit
		return fmt.Errorf(".Timeout is %v; it must be at least 1ms", a.Timeout)
	case a.N == 0:
		return nil
	case !ok:
		return fmt.Errorf(" needs a *redis.Client, as from redis.NewClient or redis.NewFailoverClient, not a %T", c)
	}
	if limit := single.Options().ReadTimeout; limit > 0 && a.Timeout >= limit {
		return fmt.Errorf(".Timeout is %v; it must be shorter than the client's ReadTimeout, %v", a.Timeout, limit)
	}
	return nil
}
