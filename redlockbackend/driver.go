package redlockbackend

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/redisnode"
)

const (
	// Two round trips to a majority of the nodes, and the margin for clock drift, would leave
	// little of a shorter TTL.
	minTTL = 100 * time.Millisecond
	maxTTL = 10 * 365 * 24 * time.Hour
)

var capabilities = driver.Capabilities{
	Backend:    "redlock",
	Fencing:    true,
	LockTTL:    true,
	Push:       true,
	Inspect:    true,
	Marks:      true,
	List:       true,
	MinTTL:     minTTL,
	MaxTTL:     maxTTL,
	TTLQuantum: time.Millisecond,
	Prompt:     true,
}

// redlockDriver implements driver.Driver and the optional interfaces that are listed below.
type redlockDriver struct {
	nodes         []*node
	owned         []redis.UniversalClient // Close closes them
	scoped        bool                    // Wipe is allowed
	quorum        int
	id            string // names the driver's inboxes
	layout        redisnode.Layout
	opt           Options
	quarantine    redisnode.Quarantine
	clock         func() time.Time // used only to propose numbers
	warn          func(error)
	subscriptions subscriptions
	prechecks     redisnode.Prechecks

	mu       sync.Mutex
	closed   bool
	forced   bool // Remove has released a lock of another client
	requests sync.WaitGroup
}

var (
	_ driver.BatchRenewer = (*redlockDriver)(nil)
	_ driver.Notifier     = (*redlockDriver)(nil)
	_ driver.Warner       = (*redlockDriver)(nil)
	_ driver.Inspector    = (*redlockDriver)(nil)
	_ driver.Poller       = (*lock)(nil)
)

// quorum returns the size of the smallest majority of n nodes. Any two majorities share a
// node.
func quorum(n int) int { return n/2 + 1 }

// OnWarning implements driver.Warner.
func (d *redlockDriver) OnWarning(warn func(error)) { d.warn = warn }

func (d *redlockDriver) Capabilities() driver.Capabilities { return d.quarantine.Limit(capabilities) }

// Check succeeds if a majority of the nodes can be used. Nodes that fail the check are checked
// again before their next request.
func (d *redlockDriver) Check(ctx context.Context) error {
	usable := 0
	failed := ask(ctx, d, d.nodes, checkTimeout, func(context.Context, *node) (struct{}, error) {
		return struct{}{}, nil // ask has checked the node
	}, func(*node, struct{}) bool {
		usable++
		return false
	})
	for _, f := range failed {
		if errors.Is(f, errSameServer) {
			return &driver.PermanentError{Err: f}
		}
	}
	if usable < d.quorum {
		return d.noQuorum("check", usable, 0, failed)
	}
	for _, f := range failed {
		d.warn(f)
	}
	return nil
}

// Close waits for requests that are still running, since the program may close its Redis
// clients next. For example, a release continues on slow nodes after a majority has
// confirmed it. Close waits for a second, or for NodeTimeout if that is longer.
//
// It does not wait for a node that has never passed the check, since that has got no lock from this
// driver. Any other node may be slow rather than dead, and may still need a release.
func (d *redlockDriver) Close(ctx context.Context) (err error) {
	defer func() { err = errors.Join(err, closeClients(d.owned)) }()
	d.subscriptions.clear()
	for _, n := range d.nodes {
		d.start(func() { d.unsubscribe(n) })
		defer n.calls.Close()
		defer n.abandon() // ends a check that no request waits for
	}
	d.mu.Lock()
	d.closed = true
	for _, n := range d.nodes {
		if n.runID.Load() == nil && !d.forced {
			n.abandon()
		}
	}
	d.mu.Unlock()
	done := make(chan struct{})
	go func() {
		d.requests.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(max(d.opt.NodeTimeout, time.Second)):
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return nil
}

// begin makes Close wait until end is called.
func (d *redlockDriver) begin() (end func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed { // a call that started before Close is still running
		return func() {}
	}
	d.requests.Add(1)
	return d.requests.Done
}

// beginOn is begin for a request to n. Close stops waiting for it if it abandons n.
func (d *redlockDriver) beginOn(n *node) (end func()) {
	if n.runID.Load() != nil {
		return d.begin()
	}
	once := sync.OnceFunc(d.begin())
	stop := context.AfterFunc(n.abandoned, once)
	return func() {
		stop()
		once()
	}
}

// start runs fn in a goroutine that Close waits for.
func (d *redlockDriver) start(fn func()) {
	end := d.begin()
	go func() {
		defer end()
		fn()
	}()
}
