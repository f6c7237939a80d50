package distlock

import (
	"context"
	"errors"
	"slices"
	"sync"
)

// DoAll is like [Do] for several names. It waits until it holds all their locks, runs fn, and releases
// them. If it cannot get one, it releases the others and does not call fn.
//
//	err := distlock.DoAll(ctx, client, []string{from, to}, func(ctx context.Context, locks []*distlock.Lock) error {
//		return transfer(ctx, locks[0].Token(), locks[1].Token())
//	})
//
// locks[i] is the lock of names[i], with its own token. A name that is given twice is locked once. fn's
// context ends when any of the locks is lost or released. An empty list is ErrInvalid.
//
// DoAll takes the locks one after another, in the byte order of their names. So calls of DoAll never
// wait for each other in a circle. If one of its locks is lost while it waits for the next, it releases
// them all and starts again. Each name costs a round trip, but the releases go together.
//
// The options apply to each lock, except that [WithWait] limits the whole wait. The times of [WithMaxHold]
// and [WithFixedLease] run while DoAll waits for later locks. If they end then, the error matches ErrLost.
func DoAll(ctx context.Context, l Locker, names []string, fn func(ctx context.Context, locks []*Lock) error, opts ...LockOption) (err error) {
	if fn == nil {
		return errNoFunc("")
	}
	cfg, err := new(config).forCall(opts)
	if len(names) == 0 {
		err = invalid("names", "must not be empty")
	}
	if err != nil {
		return &Error{Op: "lock", Err: err}
	}
	for _, name := range names {
		if err := checkName("Name", name); err != nil {
			return &Error{Op: "lock", Name: name, Err: err}
		}
	}
	sorted := slices.Compact(slices.Sorted(slices.Values(names)))
	var held lockSet
	defer func() { err = withUnlockErrors(err, held.unlock()...) }()
	if err := held.acquire(ctx, l, sorted, cfg, opts); err != nil {
		return err
	}
	locks := make([]*Lock, len(names))
	for i, name := range names {
		k, _ := slices.BinarySearch(sorted, name)
		locks[i] = held[k]
	}
	for _, lock := range held {
		ctx = lock.Context(ctx) //nolint:fatcontext // it must carry each lock, for re-entry
	}
	return fn(ctx, locks)
}

// A lockSet has the locks that a call of DoAll holds.
type lockSet []*Lock

// acquire gets the locks of all names. After an error, s is empty.
func (s *lockSet) acquire(ctx context.Context, l Locker, names []string, cfg lockConfig, opts []LockOption) error {
	if cfg.wait > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, cfg.wait)
		defer cancel()
	}
	for {
		err := s.try(ctx, l, names, opts)
		lost := s.loss()
		if err == nil && lost == nil {
			return nil
		}
		s.unlock() // no work was done, so the errors do not matter
		switch {
		case lost == nil, errors.Is(err, ErrClosed), err != nil && ctx.Err() != nil:
			return err
		case lost.Reason == ReasonMaxHold, lost.Reason == ReasonExpired && cfg.fixed > 0: // that could repeat for ever
			return &Error{Op: "lock", Name: lost.Name, Err: lost}
		}
	}
}

// try gets one lock after the other. The loss of one ends the wait for the next.
func (s *lockSet) try(ctx context.Context, l Locker, names []string, opts []LockOption) error {
	for _, name := range names {
		if n := len(*s); n > 0 {
			ctx = (*s)[n-1].Context(ctx) //nolint:fatcontext // it must end with each lock
		}
		lock, err := l.Lock(ctx, name, opts...)
		if err != nil {
			return err
		}
		*s = append(*s, lock)
	}
	return nil
}

// loss returns the error of a lock that was lost, or nil.
func (s *lockSet) loss() *LostError {
	for _, lock := range *s {
		if lost, ok := errors.AsType[*LostError](lock.Err()); ok {
			return lost
		}
	}
	return nil
}

// unlock releases all locks at the same time, so that an outage costs only one release timeout.
func (s *lockSet) unlock() []error {
	errs := make([]error, len(*s))
	var wg sync.WaitGroup
	for i, lock := range *s {
		wg.Go(func() { errs[i] = lock.Unlock() })
	}
	wg.Wait()
	*s = nil
	return errs
}
