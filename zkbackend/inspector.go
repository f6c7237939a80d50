package zkbackend

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
)

// locklessTTL is the timeout of sessions that carry no locks.
const locklessTTL = 10 * time.Second

// An inspector has the session that Inspect and Remove share. It is not the session that
// carries the locks, whose connection their requests could hold up or break. The pings of the
// zk.Conn keep it alive.
type inspector struct {
	calls atomic.Int64 // running ones

	turn    chan struct{} // a mutex for the fields below that callers can give up waiting for
	session *session      // nil before the first call
	idle    *time.Timer   // ends the session
	maxIdle time.Duration // longer than the pauses of distlock.Client.Watch
	err     error         // of the last attempt to open a session
	failed  time.Time     // when that attempt has failed
}

// inspect runs f with session.do, on a connection whose server knows all changes that were
// confirmed before the call. If the shared session ends, inspect runs f again on a new one.
// If a visitor finds the root unused, inspect does not run f.
func (b *backend) inspect(ctx context.Context, f func(*connection) error) error {
	b.inspector.calls.Add(1)
	defer b.inspector.calls.Add(-1)
	for {
		s, opened, err := b.inspectorSession(ctx)
		if errors.Is(err, errUnused) {
			return nil
		}
		if err != nil {
			return err
		}
		err = s.do(ctx, func(c *connection) error {
			// A write makes the server catch up. A sync request would not do: a leader answers
			// it without asking a quorum, even if it has been replaced.
			if _, err := c.writeHeartbeat(); err != nil {
				return err
			}
			return f(c)
		})
		switch ended := context.Cause(s.ctx); {
		case ended == nil || !errors.Is(err, ended):
			return err
		case b.ctx.Err() != nil:
			return context.Cause(b.ctx)
		case opened && errors.Is(err, driver.ErrNotHeld):
			return zk.ErrSessionExpired // the caller would take ErrNotHeld as a statement about the lock
		}
	}
}

// inspectorSession returns the shared session, and reports whether it has just opened it. It
// replaces a session that is disconnected, so that the caller learns at once why no server
// can be used. Callers that have waited for one attempt share its error.
func (b *backend) inspectorSession(ctx context.Context) (s *session, opened bool, err error) {
	i, arrived := &b.inspector, time.Now()
	select {
	case i.turn <- struct{}{}:
		defer func() { <-i.turn }()
	case <-ctx.Done():
		return nil, false, context.Cause(ctx)
	}
	if i.err != nil && i.failed.After(arrived) {
		return nil, false, i.err
	}
	if s = i.session; s != nil {
		if i.idle.Stop() && s.connected() {
			i.idle.Reset(i.maxIdle)
			return s, false, nil
		}
		s.end(errEnded)
	}
	s, _, err = b.openSession(ctx, locklessTTL)
	if err != nil {
		if ctx.Err() == nil {
			i.err, i.failed = err, time.Now()
		}
		return nil, false, err
	}
	i.session, i.idle, i.err = s, i.endWhenIdle(s), nil
	return s, true, nil
}

// endWhenIdle returns a timer that ends s after maxIdle, or later if a call is running then.
func (i *inspector) endWhenIdle(s *session) (idle *time.Timer) {
	idle = time.AfterFunc(math.MaxInt64, func() {
		if i.calls.Load() > 0 && s.ctx.Err() == nil {
			idle.Reset(i.maxIdle)
		} else {
			s.end(errEnded)
		}
	})
	idle.Reset(i.maxIdle)
	return idle
}
