package zkbackend

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/zkbackend/internal/conn"
)

// locklessTTL is the timeout of sessions that carry no locks.
const locklessTTL = 10 * time.Second

// openingGap is the least time between two attempts to open the inspector's session. Otherwise a stream
// of callers would flood a server that refuses connections.
const openingGap = 50 * time.Millisecond

// An inspector has the session of Inspect, Remove and the lists. It is not the session that carries the
// locks, whose connection their requests could hold up or break. Pings keep it alive.
type inspector struct {
	maxIdle  time.Duration         // longer than the pauses of distlock.Client.Watch
	openings task.Shared[*session] // even one that has failed returns its session

	mu       sync.Mutex
	calls    int       // running ones
	lastCall time.Time // when a call last began or returned
}

// An opening is an attempt to open the inspector's session. It fails once every server has failed.
type opening = task.Attempt[*session]

func nextOpening(last *opening) time.Time { return last.Began.Add(openingGap) }

func isConnected(o *opening) bool {
	s, _ := o.Result()
	return s.Connected()
}

// inspect runs f with session.Do, on a connection whose server knows all changes that were
// confirmed before the call. If the inspector's session ends, inspect runs f again on a new one.
// If a visitor finds the root unused, inspect does not run f.
func (b *backend) inspect(ctx context.Context, f func(*conn.Conn) error) error {
	b.inspector.addCalls(1)
	defer b.inspector.addCalls(-1)
	for b.ensemble.Context().Err() == nil {
		earlier := b.inspector.openings.Last()
		// A session that is disconnected is replaced, so that the caller learns at once why no server can be used.
		o := b.inspector.openings.JoinUnless(b.ensemble.Context(), isConnected, b.openInspector)
		s, err := o.Wait(ctx)
		switch {
		case task.Interrupted(ctx, err):
			return fmt.Errorf("zookeeper: %s: %w", b, context.Cause(ctx))
		case errors.Is(err, errUnused):
			return nil
		case err != nil:
			return err
		}

		err = s.doCaughtUp(ctx, f)
		if !s.endedWith(err) {
			return err
		}
		// An earlier session may have expired before the call. If a new one does, the next would fare no better.
		isNew := o != earlier
		if isNew && errors.Is(err, driver.ErrNotHeld) {
			return zk.ErrSessionExpired // the caller would take ErrNotHeld as a statement about the lock
		}
	}
	return conn.ErrEnded
}

// doCaughtUp is like Do, but first makes the server catch up with a write. A sync request would not do: a leader
// answers it without asking a quorum, even if it has been replaced.
func (s *session) doCaughtUp(ctx context.Context, f func(*conn.Conn) error) error {
	return s.Do(ctx, func(c *conn.Conn) error {
		if _, err := s.writeHeartbeat(c); err != nil {
			return err
		}
		return f(c)
	})
}

// endedWith reports whether s has ended, and err says so.
func (s *session) endedWith(err error) bool {
	cause := context.Cause(s.Context())
	return cause != nil && errors.Is(err, cause)
}

// openInspector stops the inspector's session, and opens another.
func (b *backend) openInspector() (*session, error) {
	if last := b.inspector.openings.Last(); last != nil {
		old, _ := last.Result()
		old.Stop(conn.ErrEnded)
	}
	s := b.newSession(b.ensemble, locklessTTL)
	if err := s.Open(s.Context()); err != nil {
		return s, err
	}
	b.ensemble.Go(func() { b.inspector.stopWhenIdle(s) })
	return s, nil
}

func (i *inspector) addCalls(n int) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.calls += n
	i.lastCall = time.Now()
}

// stopWhenIdle stops s once no call has run for maxIdle. It returns when s has stopped.
func (i *inspector) stopWhenIdle(s *session) {
	left := i.maxIdle
	for task.Sleep(s.Context(), left) {
		i.mu.Lock()
		left = i.maxIdle
		if i.calls == 0 {
			left -= time.Since(i.lastCall)
		}
		if left <= 0 {
			s.Stop(conn.ErrEnded) // with the mutex, so that no call has just begun to use s
		}
		i.mu.Unlock()
	}
}
