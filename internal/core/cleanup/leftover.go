package cleanup

import (
	"context"
	"errors"
	"slices"
	"time"

	"example.com/distlock/internal/core/task"
)

// Leftovers returns the cleanups for which the server may refuse the lock called name, although nobody uses it. Those
// whose holders still have time to stop are not among them.
func (s *Set) Leftovers(name string) []*Cleanup {
	if s.pending.Load() == 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.byName[name]), func(u *Cleanup) bool { return u.stopping })
}

// Stuck returns the error of a failing cleanup of the lock called name that is at least as old as the time t, or nil if
// there is none.
func (s *Set) Stuck(name string, t time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, u := range s.byName[name] {
		if !u.since.After(t) && !errors.Is(u.err, ErrUnconfirmed) {
			return u.err
		}
	}
	return nil
}

// Await ends the pause of u, and waits until u is done. If ctx ends first, or a try fails permanently,
// it returns the error of the last try.
func (u *Cleanup) Await(ctx context.Context) error {
	u.set.mu.Lock()
	defer u.set.mu.Unlock()
	if !u.at.IsZero() {
		u.plan(time.Now())
	}
	for u.done.IsZero() {
		if tried := u.sleep(ctx); u.done.IsZero() && (!tried || task.IsPermanent(u.err)) {
			return u.err
		}
	}
	return nil
}
