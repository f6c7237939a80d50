package zkbackend

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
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

	mu      sync.Mutex
	session *session      // nil before the first call, and while a new one is being opened
	opening *opening      // nil unless a session is being opened
	idle    *time.Timer   // ends the session
	maxIdle time.Duration // longer than the pauses of distlock.Client.Watch
}

// An opening is an attempt to open the inspector's session. Its results are valid once done is closed.
type opening struct {
	done    chan struct{}
	session *session
	err     error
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

// inspectorSession returns the shared session, and reports whether it is new. Callers that have waited
// for one attempt to open it share its error.
func (b *backend) inspectorSession(ctx context.Context) (s *session, opened bool, err error) {
	s, o := b.sessionOrOpening()
	if s != nil {
		return s, false, nil
	}
	select {
	case <-o.done:
		return o.session, true, o.err
	case <-ctx.Done():
		return nil, false, fmt.Errorf("zookeeper: %s: %w", b, context.Cause(ctx))
	}
}

// sessionOrOpening returns the shared session, or else the attempt to open one. It replaces a session that
// is disconnected, so that the caller learns at once why no server can be used. The attempt runs in the
// background, since it may take longer than any caller waits. It ends when each server has failed.
func (b *backend) sessionOrOpening() (*session, *opening) {
	i := &b.inspector
	i.mu.Lock()
	defer i.mu.Unlock()
	if s := i.session; s != nil {
		if i.idle.Stop() && s.connected() {
			i.idle.Reset(i.maxIdle)
			return s, nil
		}
		s.end(errEnded)
	}
	if i.opening != nil {
		return nil, i.opening
	}
	o := &opening{done: make(chan struct{})}
	if o.err = context.Cause(b.ctx); o.err != nil { // Close may be waiting for b.running
		close(o.done)
		return nil, o
	}
	i.session, i.opening = nil, o
	b.running.Go(func() {
		defer close(o.done)
		o.session, _, o.err = b.openSession(b.ctx, locklessTTL)
		i.mu.Lock()
		defer i.mu.Unlock()
		if i.opening = nil; o.err == nil {
			i.session, i.idle = o.session, i.endWhenIdle(o.session)
		}
	})
	return nil, o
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
