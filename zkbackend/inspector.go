package zkbackend

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/core/task"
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
	maxIdle time.Duration // longer than the pauses of distlock.Client.Watch

	mu       sync.Mutex
	latest   *opening  // nil before the first call
	calls    int       // running ones
	lastCall time.Time // when a call last began or returned
}

// An opening is an attempt to open the inspector's session. All callers that wait for it get its result.
type opening struct {
	session *session
	begins  time.Time
	done    chan struct{}
	err     error // valid once done is closed
}

// inspect runs f with session.Do, on a connection whose server knows all changes that were
// confirmed before the call. If the inspector's session ends, inspect runs f again on a new one.
// If a visitor finds the root unused, inspect does not run f.
func (b *backend) inspect(ctx context.Context, f func(*conn.Conn) error) error {
	b.inspector.addCalls(1)
	defer b.inspector.addCalls(-1)
	for b.ensemble.Context().Err() == nil {
		o, isNew := b.openInspector()
		select {
		case <-o.done:
		case <-ctx.Done():
			return fmt.Errorf("zookeeper: %s: %w", b, context.Cause(ctx))
		}
		if errors.Is(o.err, errUnused) {
			return nil
		}
		if o.err != nil {
			return o.err
		}
		err := o.session.Do(ctx, func(c *conn.Conn) error {
			// A write makes the server catch up. A sync request would not do: a leader answers
			// it without asking a quorum, even if it has been replaced.
			if _, err := o.session.writeHeartbeat(c); err != nil {
				return err
			}
			return f(c)
		})
		switch ended := context.Cause(o.session.Context()); {
		case ended == nil || !errors.Is(err, ended):
			return err
		case isNew && errors.Is(err, driver.ErrNotHeld):
			return zk.ErrSessionExpired // the caller would take ErrNotHeld as a statement about the lock
		}
	}
	return conn.ErrEnded
}

// openInspector returns the latest opening, and reports whether it is still in progress. It replaces a session
// that is disconnected, so that the caller learns at once why no server can be used. An opening runs in the
// background, since it may take longer than any caller waits. It fails once every server has failed.
func (b *backend) openInspector() (o *opening, isNew bool) {
	i := &b.inspector
	i.mu.Lock()
	defer i.mu.Unlock()
	var pause time.Duration
	if last := i.latest; last != nil {
		select {
		case <-last.done:
		default:
			return last, true
		}
		if last.session.Connected() {
			return last, false
		}
		last.session.Stop(conn.ErrEnded)
		pause = max(openingGap-time.Since(last.begins), 0)
	}
	s := b.newSession(b.ensemble, locklessTTL)
	o = &opening{session: s, begins: time.Now().Add(pause), done: make(chan struct{})}
	i.latest = o
	b.ensemble.Go(func() {
		task.Sleep(s.Context(), pause)
		o.err = s.Open(s.Context())
		close(o.done)
		i.stopWhenIdle(s)
	})
	return o, true
}

func (i *inspector) addCalls(n int) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.calls, i.lastCall = i.calls+n, time.Now()
}

// stopWhenIdle stops s once no call has run for maxIdle. It returns when s has stopped.
func (i *inspector) stopWhenIdle(s *session) {
	for left := i.maxIdle; task.Sleep(s.Context(), left); {
		i.mu.Lock()
		if left = i.maxIdle; i.calls == 0 {
			left -= time.Since(i.lastCall)
		}
		if left <= 0 {
			s.Stop(conn.ErrEnded)
		}
		i.mu.Unlock()
	}
}
