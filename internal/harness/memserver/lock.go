package memserver

import (
	"container/list"
	"context"
	"slices"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/optional"
	"example.com/distlock/internal/share"
)

type state uint8

const (
	absent  state = iota // not at the Store
	waiting              // in the queue
	held
)

// lock is one attempt to acquire a lock, and its state at the Store. The Store's mutex
// guards the fields that change.
type lock struct {
	d       *memDriver
	r       driver.Request
	session *session // nil if the lock has its own TTL
	limit   int      // see package share

	// State at the Store:
	state     state
	place     *list.Element // among the holders or the waiters
	refused   bool          // another owner held the lock
	over      bool          // after Release or Remove: the Store refuses later requests
	released  bool          // Release has removed the lock
	number    uint64
	requested time.Time
	expires   time.Time     // unused with a session
	timer     *time.Timer   // fires when a held lock expires; unused with a session
	turn      chan struct{} // closed when the waiter gets the lock or leaves the queue

	// State of the driver, to check the rules of package driver:
	running Op   // the request under way
	done    bool // Acquire must not be called again
}

// begin describes a request for l, which is under way until end is called. By the rules of package driver, no
// other one is.
func (l *lock) begin(op Op) call {
	s := l.d.s
	s.locked(func() {
		if l.running != "" {
			s.breach("%s of %q while its %s runs", op, l.r.Name, l.running)
		}
		if l.done && op != Release {
			s.breach("%s of %q after it was refused or released", op, l.r.Name)
		}
		l.running = op
		l.done = l.done || op == Release
	})
	return call{op: op, lock: l.r.Name}
}

func (l *lock) end() { l.d.s.locked(func() { l.running = "" }) }

// Acquire implements driver.Lock.
func (l *lock) Acquire(ctx context.Context) (uint64, error) {
	number, _, err := l.acquire(ctx, Acquire, false)
	return number, err
}

func (l *lock) acquire(ctx context.Context, op Op, join bool) (uint64, bool, error) {
	type reply struct {
		number  uint64
		granted bool
	}
	defer l.end()
	r, err := query(ctx, l.d, l.begin(op), func() (reply, error) {
		err := l.d.s.acquire(l, join)
		return reply{l.number, l.state == held}, err
	})
	if _, refused := err.(*driver.HeldError); refused { //nolint:errorlint // the Store returns it unwrapped
		l.d.s.locked(func() { l.done = true })
	}
	return r.number, r.granted, err
}

// Renew implements driver.Lock.
func (l *lock) Renew(ctx context.Context) error {
	return leases{l.d}.RenewAll(ctx, []driver.Lock{l})[0]
}

// Release implements driver.Lock.
func (l *lock) Release(ctx context.Context) error {
	defer l.end()
	return l.d.do(ctx, l.begin(Release), func() error {
		l.over = true
		if l.d.s.alive(l) {
			l.released = true
			l.d.s.remove(l, nil)
		}
		if !l.released { // otherwise this request has removed it, or an earlier one whose reply was lost
			return driver.ErrNotHeld
		}
		return nil
	})
}

// Marked implements driver.Marker.
func (l *lock) Marked(ctx context.Context) (bool, error) {
	copies, err := l.MarkMetadata(ctx)
	return len(copies) > 0, err
}

// MarkMetadata implements optional.MarkReader.
func (l *lock) MarkMetadata(ctx context.Context) ([]string, error) {
	mark, err := query(ctx, l.d, call{op: Marked, lock: l.r.Name}, func() (driver.Mark, error) { return l.d.s.marks[l.r.Name], nil })
	if err != nil || !time.Now().Before(mark.Expires) {
		return nil, err
	}
	return []string{mark.Metadata}, nil
}

// Mark implements driver.Marker.
func (l *lock) Mark(ctx context.Context, keep time.Duration) error {
	return l.d.do(ctx, call{op: Mark, lock: l.r.Name}, func() error {
		if !l.d.s.holds(l) {
			return driver.ErrNotHeld
		}
		l.d.s.marks[l.r.Name] = driver.Mark{Name: l.r.Name, Metadata: l.r.Metadata, Expires: time.Now().Add(keep)}
		return nil
	})
}

// queued is a lock whose waiters form a queue at the Store.
type queued struct{ *lock }

var (
	_ driver.Queuer       = queued{}
	_ driver.Marker       = queued{}
	_ optional.MarkReader = queued{}
)

// Enqueue implements driver.Queuer.
func (l queued) Enqueue(ctx context.Context) (uint64, bool, error) {
	return l.acquire(ctx, Enqueue, true)
}

// Wait implements driver.Queuer.
func (l queued) Wait(ctx context.Context) (uint64, error) {
	s := l.d.s
	var number uint64
	defer l.end()
	err := l.d.send(ctx, l.begin(Wait), func(ctx context.Context) error {
		s.mu.Lock()
		turn := l.turn
		s.mu.Unlock()
		if turn != nil {
			select {
			case <-turn:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
		if err := l.d.reach(ctx); err != nil { // a partition also delays the reply
			return err
		}
		err := driver.ErrNotHeld
		s.locked(func() {
			if s.holds(l.lock) {
				number, err = l.number, nil
			}
		})
		return err
	})
	if err != nil {
		return 0, err
	}
	return number, nil
}

// polled is a lock whose waiters keep their places in the queue by polling.
type polled struct{ *lock }

// Poll implements driver.Poller.
func (l polled) Poll(ctx context.Context) (uint64, error) {
	number, granted, err := l.acquire(ctx, Enqueue, true)
	if err == nil && !granted {
		err = &driver.HeldError{Remaining: l.r.TTL / 3}
	}
	return number, err
}

// Granted implements driver.Poller.
func (polled) Granted() (uint64, bool) { return 0, false }

// plain returns the lock inside a queued or a polled.
func (l *lock) plain() *lock { return l }

// leases is the driver for locks that each have their own TTL.
type leases struct{ *memDriver }

var (
	_ driver.BatchRenewer = leases{}
	_ driver.Extender     = leases{}
)

// Extend implements driver.Extender.
func (d leases) Extend(ctx context.Context, name string, number uint64, ttl time.Duration) error {
	return d.do(ctx, call{op: Extend, lock: name}, func() error {
		for _, l := range d.s.find(name).holders.all() {
			if l.number == number && l.limit == share.Exclusive {
				d.s.keep(l, ttl)
				return nil
			}
		}
		return driver.ErrNotHeld
	})
}

// RenewAll implements driver.BatchRenewer. A Fault can make the whole request fail, or the
// renewal of single locks.
func (d leases) RenewAll(ctx context.Context, locks []driver.Lock) []error {
	s := d.s
	ls := make([]*lock, len(locks))
	faults := make([]*Injected, len(locks))
	var slow *Injected
	s.locked(func() {
		if len(locks) > 100 {
			s.breach("RenewAll of %d locks", len(locks))
		}
		for i, dl := range locks {
			ls[i] = dl.(interface{ plain() *lock }).plain()
			faults[i] = s.hit(d.memDriver, call{op: Renew, lock: ls[i].r.Name, part: true})
			if faults[i].is(SlowRequest, HangRequest, SlowReply, HangReply) {
				slow = faults[i] // a delay of one lock delays the whole request
			}
		}
	})
	var errs []error // a late request may still write to it, so read it only after a success
	err := d.send(ctx, call{op: Renew}, func(ctx context.Context) error {
		return d.carry(ctx, Renew, slow, func(context.Context) error {
			all := make([]error, len(ls))
			s.locked(func() {
				for i, l := range ls {
					all[i] = s.renew(l, faults[i])
				}
			})
			errs = all
			return nil
		})
	})
	if err != nil {
		return slices.Repeat([]error{err}, len(ls))
	}
	return errs
}

// renew extends one lock, subject to the fault f, which may be nil.
func (s *Store) renew(l *lock, f *Injected) error {
	extend := func() error {
		if !s.alive(l) {
			return driver.ErrNotHeld
		}
		s.extend(l)
		return nil
	}
	switch {
	case f.is(FailBefore):
		return f.f.Err
	case f.is(Late):
		f.later(func() { s.locked(func() { _ = extend() }) })
		return f.f.Err
	}
	err := extend()
	if f.is(LoseReply) {
		return f.f.Err
	}
	return err
}
