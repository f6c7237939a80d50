package distlock

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/attempt"
	"example.com/distlock/internal/core/cleanup"
	"example.com/distlock/internal/core/clock"
	"example.com/distlock/internal/core/lease"
	"example.com/distlock/internal/core/notify"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/core/queue"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/core/throttle"
	"example.com/distlock/internal/optional"
)

// Client acquires locks on one server or cluster. [Open] returns one, and so does the New
// function of each backend. A Client is safe for concurrent use: create one, and share it.
type Client struct {
	d    driver.Driver
	caps driver.Capabilities
	cfg  config

	quarantine quarantine.Policy
	recoverers []optional.Recoverer // the driver if it is one, and the URL of Open

	// The Client has no mutex. Each of these parts owns its state; see docs/internals/design.md.
	clock         *clock.Clock
	tasks         *task.Group
	records       *task.Group // the visits of Repeat and the marks of Once, which Close ends before the other work
	check         serverCheck
	queues        queue.Table[*holder]
	throttle      throttle.Throttle // see throttleFor
	background    *throttle.Background
	retries       task.Breaker
	subscriptions notify.Set
	attempts      attempt.Source
	cleanups      *cleanup.Set
	outbox        outbox
	logLimit      logLimit
	usage         usage
	stopping      atomic.Int64 // holders that have lost their lock, and may still be at work

	closing  atomic.Bool
	closed   chan struct{} // closed when Close is done
	closeErr error
}

var _ Locker = (*Client)(nil)

// New returns a Client that uses d. It is for authors of backends. Programs call the New
// function of a backend.
func New(d driver.Driver, opts ...Option) (*Client, error) {
	if d == nil {
		return nil, invalid("Driver", "must not be nil")
	}
	cfg, err := newConfig(opts)
	if err != nil {
		return nil, err
	}
	c := &Client{d: d, caps: d.Capabilities(), cfg: cfg, quarantine: optional.QuarantineOf(d), clock: clock.New(), closed: make(chan struct{})}
	if _, err := c.cfg.ttlFor(cfg.lockConfig, c.caps); err != nil {
		return nil, err
	}
	if limit := c.quarantine.Length; limit > 0 && !cfg.margin.Fits(limit) {
		return nil, invalid("WithSafetyMargin", "must be at most a third of the quarantine of %v, got %v; shorten it, or %s",
			limit, cfg.margin.For(limit), quarantine.Lengthen)
	}
	c.tasks, c.outbox.c, c.logLimit.c, c.usage.origin = task.NewGroup(c.clock, d), c, c, time.Now()
	c.records, c.background = task.NewGroup(clock.New(), d), throttle.NewBackground()
	c.check = serverCheck{check: d.Check, setup: c.tasks.NewSetup()}
	c.cleanups = cleanup.NewSet(c.clock, c.tasks, cfg.releaseTimeout, c.caps.Prompt)
	notifier, _ := d.(driver.Notifier)
	c.subscriptions = notify.Set{Clock: c.clock, Tasks: c.tasks, Notifier: notifier, Warn: c.warn}
	leases := lease.NewKeeper(c.clock, c.tasks, d, cfg.margin, cfg.ttl, c.quarantine.Length)
	c.attempts = attempt.Source{Driver: d, Prompt: c.caps.Prompt, Clock: c.clock, Tasks: c.tasks, Leases: leases, Cleanups: c.cleanups}
	if d, ok := d.(driver.SessionDriver); ok {
		c.attempts.Sessions = lease.NewPool(leases, d, c.cleanups)
	}
	if r, ok := d.(optional.Recoverer); ok {
		c.recoverers = append(c.recoverers, r)
	}
	if q, ok := d.(optional.Quarantiner); ok {
		q.OnHolding(c.holding)
	}
	if d, ok := d.(optional.Doubter); ok {
		d.OnDoubt(leases.Recheck)
	}
	if w, ok := d.(driver.Warner); ok {
		w.OnWarning(func(err error) { c.warn(context.Background(), err) })
	}
	return c, nil
}

// Lock waits until it has the lock. [Locker] has the details.
func (c *Client) Lock(ctx context.Context, name string, opts ...LockOption) (*Lock, error) {
	return c.acquire(ctx, opLock, name, opts)
}

// TryLock acquires the lock if it is free. [Locker] has the details.
func (c *Client) TryLock(ctx context.Context, name string, opts ...LockOption) (*Lock, error) {
	return c.acquire(ctx, opTryLock, name, opts)
}

// Ping returns nil if the server answers, and accepts the Client's credentials. Use it in a readiness
// probe, or to find a wrong URL at the start of a program. The error matches ErrUnavailable if the server
// cannot be reached, or if a cluster has no majority. Ping does not retry, and takes at most 5 s.
//
// Ping reads a lock, and takes none. So it returns nil for a server that is full, or in quarantine: that
// one still renews and releases locks, and will soon grant them again. Of a Redis Cluster, Ping asks one
// shard. On ZooKeeper, it costs a write and a second connection, as Inspect does.
func (c *Client) Ping(ctx context.Context) error {
	_, err := inspect(ctx, c, "ping", "", nil, func(ctx context.Context, d driver.Driver) (none struct{}, err error) {
		switch d := d.(type) {
		case optional.Pinger:
			err = d.Ping(ctx)
		case driver.Inspector:
			_, err = d.Inspect(ctx, "ping")
		default:
			err = d.Check(ctx)
		}
		return none, err
	})
	return err
}

// throttleFor gives each shard its own throttle, so that a dead or slow one does not hold back the calls for the others.
func (c *Client) throttleFor(ctx context.Context, name string) *throttle.Throttle {
	if d, ok := c.d.(optional.Sharder); ok && c.check.passed.Load() {
		return cmp.Or(d.ShardThrottle(ctx, name), &c.throttle)
	}
	return &c.throttle
}
