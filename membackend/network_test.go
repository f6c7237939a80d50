package membackend

import (
	"context"
	"slices"
	"sync"
	"time"

	"example.com/distlock/driver"
)

// A network lies between one Client and its driver, so that the conformance suite can cut and delay its requests.
type network struct {
	mu      sync.Mutex
	healed  chan struct{} // nil unless the network is cut
	delay   time.Duration // of each reply
	refusal error         // of each request
}

func (n *network) change(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
}

// cross waits while the network is cut.
func (n *network) cross(ctx context.Context) error {
	var healed chan struct{}
	n.change(func() { healed = n.healed })
	if healed == nil {
		return nil
	}
	select {
	case <-healed:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// send carries a request to the driver, and its reply back.
func (n *network) send(ctx context.Context, request func() error) error {
	if err := n.cross(ctx); err != nil {
		return err
	}
	var delay time.Duration
	var refusal error
	n.change(func() { delay, refusal = n.delay, n.refusal })
	if refusal != nil {
		return refusal
	}
	reply := request()
	if delay > 0 {
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	if err := n.cross(ctx); err != nil {
		return err
	}
	return reply
}

// query is send for a request with a result.
func (n *network) query[T any](ctx context.Context, request func(context.Context) (T, error)) (result T, err error) {
	err = n.send(ctx, func() (err error) {
		result, err = request(ctx)
		return err
	})
	return result, err
}

// A remoteDriver sends the requests that hold and watch a lock through a network. No case cuts off the others.
type remoteDriver struct {
	*backend
	net *network
}

func (d remoteDriver) Check(ctx context.Context) error {
	return d.net.send(ctx, func() error { return d.backend.Check(ctx) })
}

func (d remoteDriver) NewLock(r driver.Request) driver.Lock { return d.NewSharedLock(r, exclusive) }

func (d remoteDriver) NewSharedLock(r driver.Request, limit int) driver.Lock {
	lost := r.Lost
	r.Lost = func(reason error) {
		d.net.change(func() {
			if d.net.healed == nil {
				lost(reason)
			}
		})
	}
	return remoteLock{d.backend.NewSharedLock(r, limit).(*lock), d.net}
}

func (d remoteDriver) RenewAll(ctx context.Context, locks []driver.Lock) []error {
	var local []driver.Lock
	for _, l := range locks {
		local = append(local, l.(remoteLock).lock)
	}
	errs, err := d.net.query(ctx, func(ctx context.Context) ([]error, error) { return d.backend.RenewAll(ctx, local), nil })
	if err != nil {
		return slices.Repeat([]error{err}, len(locks))
	}
	return errs
}

func (d remoteDriver) Inspect(ctx context.Context, name string) (driver.Info, error) {
	return d.net.query(ctx, func(ctx context.Context) (driver.Info, error) { return d.backend.Inspect(ctx, name) })
}

func (d remoteDriver) Holders(ctx context.Context, name string) ([]driver.Info, error) {
	return d.net.query(ctx, func(ctx context.Context) ([]driver.Info, error) { return d.backend.Holders(ctx, name) })
}

type remoteLock struct {
	*lock
	net *network
}

func (l remoteLock) Acquire(ctx context.Context) (uint64, error) {
	return l.net.query(ctx, l.lock.Acquire)
}
func (l remoteLock) Wait(ctx context.Context) (uint64, error) { return l.net.query(ctx, l.lock.Wait) }
func (l remoteLock) Marked(ctx context.Context) (bool, error) { return l.net.query(ctx, l.lock.Marked) }

func (l remoteLock) Enqueue(ctx context.Context) (number uint64, granted bool, err error) {
	err = l.net.send(ctx, func() (err error) {
		number, granted, err = l.lock.Enqueue(ctx)
		return err
	})
	return number, granted, err
}

func (l remoteLock) Renew(ctx context.Context) error {
	return l.net.send(ctx, func() error { return l.lock.Renew(ctx) })
}

func (l remoteLock) Release(ctx context.Context) error {
	return l.net.send(ctx, func() error { return l.lock.Release(ctx) })
}

func (l remoteLock) Mark(ctx context.Context, keep time.Duration) error {
	return l.net.send(ctx, func() error { return l.lock.Mark(ctx, keep) })
}
