package memserver

import (
	"context"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/share"
)

// memDriver is the driver of one Client. It sends requests to the Store.
type memDriver struct {
	s      *Store
	opts   Options
	closed bool // guarded by s.mu
}

// Capabilities implements driver.Driver.
func (d *memDriver) Capabilities() driver.Capabilities {
	return driver.Capabilities{
		Backend:       "memory",
		Fencing:       true,
		FIFO:          !d.opts.Polling,
		SharedSession: d.opts.Sessions,
		LockTTL:       true,
		Push:          true,
		Inspect:       true,
		Marks:         true,
		List:          true,
		Sharing:       !d.opts.Polling,
		Prompt:        d.opts.Prompt,
		MinTTL:        10 * time.Millisecond,
		TTLQuantum:    time.Millisecond,
	}
}

// Check implements driver.Driver.
func (d *memDriver) Check(ctx context.Context) error {
	return d.do(ctx, call{op: Check}, func() error { return nil })
}

// NewLock implements driver.Driver.
func (d *memDriver) NewLock(r driver.Request) driver.Lock { return d.newLock(r, share.Exclusive) }

// A sharer is a driver with a queue at the Store, which shared locks need.
type sharer struct{ d *memDriver }

// NewSharedLock implements driver.Sharer.
func (s sharer) NewSharedLock(r driver.Request, limit int) driver.Lock { return s.d.newLock(r, limit) }

type (
	queuedLeases struct {
		leases
		sharer
	}
	queuedSessions struct {
		sessions
		sharer
	}
)

func (d *memDriver) newLock(r driver.Request, limit int) driver.Lock {
	l := &lock{d: d, r: r, limit: limit}
	l.session, _ = r.Session.(*session)
	d.s.locked(func() {
		if d.s.violation != nil {
			if d.s.owners[r.Owner] {
				d.s.breach("owner %s used for two locks", r.Owner)
			}
			d.s.owners[r.Owner] = true
		}
		if d.opts.Sessions != (l.session != nil) {
			d.s.breach("NewLock(%q) with session %v", r.Name, r.Session)
		}
	})
	switch {
	case d.opts.Polling:
		return l
	case d.opts.PolledQueue:
		return polled{l}
	}
	return queued{l}
}

// Inspect implements driver.Inspector.
func (d *memDriver) Inspect(ctx context.Context, name string) (driver.Info, error) {
	holders, err := sharer{d}.Holders(ctx, name)
	if len(holders) == 0 {
		return driver.Info{}, err
	}
	return holders[0], nil
}

// Holders implements driver.Sharer.
func (s sharer) Holders(ctx context.Context, name string) ([]driver.Info, error) {
	return query(ctx, s.d, call{op: Inspect, lock: name}, func() (holders []driver.Info, _ error) {
		q := s.d.s.find(name)
		for _, l := range q.holders.all() {
			holders = append(holders, q.info(l))
		}
		return holders, nil
	})
}

// Remove implements driver.Inspector.
func (d *memDriver) Remove(ctx context.Context, name string, number uint64) error {
	return d.do(ctx, call{op: Remove, lock: name}, func() error {
		for _, l := range d.s.find(name).holders.all() {
			if l.number == number {
				l.over = true
				d.s.remove(l, errRemoved)
				return nil
			}
		}
		return driver.ErrNotHeld
	})
}

// Close implements driver.Driver.
func (d *memDriver) Close(context.Context) error {
	d.s.locked(func() {
		for ss := range d.s.sessions {
			if ss.d == d && ss.returned && !ss.ended && !ss.over && len(ss.locks) == 0 { // a lock may be left to expire
				d.s.breach("%s: Close before End of an empty session", d.opts.Name)
			}
		}
		d.closed = true
	})
	return nil
}

// do sends a request that the Store applies with its mutex held.
func (d *memDriver) do(ctx context.Context, c call, apply func() error) error {
	return d.send(ctx, c, func(context.Context) (err error) {
		d.s.locked(func() { err = apply() })
		return err
	})
}

// query is like do, for a request with a result.
func query[T any](ctx context.Context, d *memDriver, c call, apply func() (T, error)) (none T, err error) {
	var result T // a late request may still write to it, so read it only after a success
	err = d.do(ctx, c, func() (err error) {
		result, err = apply()
		return err
	})
	if err != nil {
		return none, err
	}
	return result, nil
}

// send sends one request to the Store and returns the error of the reply. apply is what the
// Store does with the request. An injected Fault or a partition can delay the request or
// make it fail. After such a failure apply may still run later, so the caller must not read
// the variables that apply writes.
func (d *memDriver) send(ctx context.Context, c call, apply func(context.Context) error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	var f *Injected
	closed := false
	d.s.locked(func() {
		d.s.requests[c.op]++
		if closed = d.closed; closed {
			d.s.breach("%s of %s after Close", c.op, d.opts.Name)
			return
		}
		f = d.s.hit(d, c)
	})
	if closed {
		return errClosed
	}
	return d.carry(ctx, c.op, f, func(ctx context.Context) error { return d.s.atSpeed(ctx, c.op, apply) })
}

// carry sends one request, subject to the fault f, which may be nil.
func (d *memDriver) carry(ctx context.Context, op Op, f *Injected, apply func(context.Context) error) error {
	switch {
	case f.is(FailBefore), f.is(Late) && op == Wait: // a Wait changes nothing, so it cannot be late
		return f.f.Err
	case f.is(Late):
		late := func() { _ = apply(context.WithoutCancel(ctx)) }
		d.s.locked(func() { f.later(late) })
		return f.f.Err
	case f.is(SlowRequest, HangRequest):
		if err := f.pause(ctx); err != nil {
			return err
		}
	}
	if err := d.reach(ctx); err != nil {
		return err
	}
	err := apply(ctx)
	switch {
	case f.is(LoseReply):
		return f.f.Err
	case f.is(SlowReply, HangReply):
		if late := f.pause(ctx); late != nil {
			return late
		}
	}
	return err
}

// reach waits while a partition separates the Client from the Store.
func (d *memDriver) reach(ctx context.Context) error {
	for {
		d.s.mu.Lock()
		p := d.s.partitions[d.opts.Name]
		d.s.mu.Unlock()
		if p == nil {
			return nil
		}
		select {
		case <-p.healed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
