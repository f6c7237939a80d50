package distlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock/driver"
)

// Client acquires locks on one server or cluster. [Open] returns one, and so does the New
// function of each backend. A Client is safe for concurrent use: create one, and share it.
type Client struct {
	d      driver.Driver
	caps   driver.Capabilities
	cfg    config
	origin time.Time // a random time before New; see renewalAt and checkWallClock

	running          context.Context // ends with ErrClosed when Close begins
	cancelRunning    context.CancelCauseFunc
	background       context.Context // ends when Close stops waiting for requests
	cancelBackground context.CancelFunc
	closed           chan struct{} // closed when Close is done
	closeErr         error

	active   atomic.Int64              // calls and goroutines that Close waits for
	checked  atomic.Bool               // the driver's Check has succeeded
	checking chan struct{}             // has an element while a Check is running
	checkErr error                     // error of the last Check; guarded by mu
	wallSkew atomic.Int64              // added to the wall clock; set only by tests
	backoff  func(n int) time.Duration // defaultBackoff, except in tests

	mu        sync.Mutex
	closing   bool
	drained   chan struct{} // closed when Close has nothing left to wait for
	timers    timers
	wallAhead time.Duration // how far the wall clock was ahead of the monotonic one at the last check
	events    []emitted

	queues  map[string]*localQueue
	holders map[*holder]struct{}

	sessions sessionSet
	opening  map[time.Duration]*opening
	due      []*session // sessions to renew now
	renewals int        // number of renewal requests that are running

	cleanups        map[*cleanup]struct{}
	cleanupsDue     []*cleanup
	cleanupsRunning int

	subscriptions   map[string]*subscription
	nextSubscribe   time.Time // earliest time for the next subscription, after a failed one
	refusalReported bool      // the warning that the server refuses subscriptions was sent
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
	c := &Client{
		d: d, caps: d.Capabilities(), cfg: cfg, closed: make(chan struct{}), checking: make(chan struct{}, 1), backoff: defaultBackoff,
		queues:        map[string]*localQueue{},
		holders:       map[*holder]struct{}{},
		sessions:      sessionSet{},
		opening:       map[time.Duration]*opening{},
		cleanups:      map[*cleanup]struct{}{},
		subscriptions: map[string]*subscription{},
	}
	if _, err := c.cfg.ttlFor(cfg.lockConfig, c.caps); err != nil {
		return nil, err
	}
	c.origin = time.Now().Add(-randomPart(cfg.ttl))
	c.running, c.cancelRunning = context.WithCancelCause(context.Background())
	c.background, c.cancelBackground = context.WithCancel(context.Background())
	c.timers.expired = func() {
		c.active.Add(1) // Close waits until observers have received their events
		c.mu.Lock()
		c.checkWallClock()
		c.timers.run()
		c.renewDue()
		c.startCleanups()
		c.unlock()
		c.end()
	}
	if w, ok := d.(driver.Warner); ok {
		w.OnWarning(c.warn)
	}
	return c, nil
}

// Lock waits until it has the lock. [Locker] has the details.
func (c *Client) Lock(ctx context.Context, name string, opts ...LockOption) (*Lock, error) {
	return c.acquire(ctx, "lock", name, opts)
}

// TryLock acquires the lock if it is free. [Locker] has the details.
func (c *Client) TryLock(ctx context.Context, name string, opts ...LockOption) (*Lock, error) {
	return c.acquire(ctx, "trylock", name, opts)
}

// Close ends the Client. Holders lose their locks with ReasonClosed. Calls that wait for a
// lock return ErrClosed, and so do later ones.
//
// Close gives the holders time to stop: until they have called Unlock, or the time of
// [WithSafetyMargin] is over. Then it releases the locks, which takes at most as long as
// [WithReleaseTimeout] says. After that it returns an error, and the server frees the remaining
// locks after their TTL. The same goes for the places of waiters in the server's queues.
func (c *Client) Close() error {
	c.mu.Lock()
	if c.closing {
		c.mu.Unlock()
		<-c.closed
		return c.closeErr
	}
	c.closing = true
	idle := make(chan struct{})
	c.drained = idle
	c.cancelRunning(ErrClosed)
	for _, s := range c.sessions.all() {
		s.lose(ReasonClosed, nil) // one request releases all locks of the session
	}
	for h := range c.holders {
		h.lose(ReasonClosed, nil)
	}
	stopped := time.Now() // when all holders have had time to stop
	for u := range c.cleanups {
		if u.grace.running() && u.grace.at.After(stopped) {
			stopped = u.grace.at
		}
	}
	end := stopped.Add(c.cfg.releaseTimeout)
	c.checkIdle()
	c.unlock()

	// Reserve a fifth of the time for closing the driver.
	wait := time.NewTimer(time.Until(end) - c.cfg.releaseTimeout/5)
	defer wait.Stop()
	select {
	case <-idle:
	case <-wait.C:
	}
	c.mu.Lock()
	unconfirmed := c.unconfirmed()
	c.mu.Unlock()
	c.cancelBackground() // send no more requests while the driver closes

	ctx, cancel := context.WithDeadline(context.Background(), end)
	defer cancel()
	err := callErr(ctx, c, c.d.Close)
	c.mu.Lock()
	c.timers.stopAll()
	if err = errors.Join(unconfirmed, err); err != nil {
		c.closeErr = &Error{Op: "close", Backend: c.caps.Backend, Err: err}
	}
	c.mu.Unlock()
	close(c.closed)
	return c.closeErr
}

// unconfirmed returns an error that names the locks whose release the server has not
// confirmed, or nil if there are none.
func (c *Client) unconfirmed() error {
	var names []string
	var err error
	for u := range c.cleanups {
		names = append(names, u.l.name)
		if err == nil || errors.Is(err, errUnconfirmed) {
			err = u.err
		}
	}
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	names = slices.Compact(names)
	const some = 5
	if n := len(names); n > some {
		return fmt.Errorf("release of %d locks not confirmed, including %q: %w", n, names[:some], err)
	}
	return fmt.Errorf("release of %q not confirmed: %w", names, err)
}

// unlock unlocks c.mu and then passes the collected events to the observers and the logger,
// so that no user code runs while the mutex is held.
func (c *Client) unlock() {
	events := c.events
	c.events = nil
	c.mu.Unlock()
	for _, e := range events {
		for _, observe := range c.cfg.observers {
			observe(e.ctx, e.ev)
		}
		c.log(e)
	}
}

// unlocked runs f without c.mu. The caller holds c.mu, and holds it again afterwards, even
// if f panics.
func (c *Client) unlocked(f func()) {
	defer c.mu.Lock()
	c.unlock()
	f()
}

// spawn runs f in a goroutine that Close waits for.
func (c *Client) spawn(f func()) {
	c.active.Add(1)
	go func() {
		defer c.end()
		f()
	}()
}

// begin registers a call by the user. Close waits until end is called for it.
func (c *Client) begin() error {
	c.active.Add(1)
	if c.running.Err() != nil {
		c.end()
		return ErrClosed
	}
	return nil
}

func (c *Client) end() {
	if c.active.Add(-1) == 0 && c.running.Err() != nil {
		c.mu.Lock()
		defer c.unlock()
		c.checkIdle()
	}
}

// checkIdle wakes Close if it has nothing left to wait for.
func (c *Client) checkIdle() {
	if c.closing && c.active.Load() == 0 && len(c.cleanups) == 0 && c.drained != nil {
		close(c.drained)
		c.drained = nil
	}
}

// requestContext returns a context for calls of the driver. It ends when ctx does, when the
// Client is closed, and after limit unless that is 0. It does not have the cause of ctx: that
// may be another lock's ErrHeld or ErrLost, and if a driver returned it, it would look like
// the server's reply.
func (c *Client) requestContext(ctx context.Context, limit time.Duration) (context.Context, func()) {
	request := context.WithoutCancel(ctx)
	var cancel context.CancelFunc
	if limit > 0 {
		request, cancel = context.WithTimeout(request, limit)
	} else {
		request, cancel = context.WithCancel(request)
	}
	stopCaller := context.AfterFunc(ctx, cancel)
	stopClose := context.AfterFunc(c.running, cancel)
	return request, func() {
		stopCaller()
		stopClose()
		cancel()
	}
}
