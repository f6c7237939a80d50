package conn

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
)

// A Handler has the state that depends on a Session.
type Handler interface {
	// SetUp prepares each connection before Session.Do uses it. Its server may be behind until it has
	// confirmed a write, and has none of the earlier watches. An error closes the connection.
	SetUp(*Conn) error

	// NodeDeleted reports that a watched node is gone. Replies that the server has sent after the
	// notification wait until it returns.
	NodeDeleted(path string)

	// NodeChanged reports any other event of a watch, which is then used up.
	NodeChanged(path string)

	// Lost reports that the session cannot be resumed. why matches driver.ErrNotHeld. The session then
	// stops with that cause, unless Lost has called Stop.
	Lost(why error)
}

// A Session is one ZooKeeper session. It outlives its connections.
type Session struct {
	// HasLocks keeps Ensemble.Close from ending the session, which then expires. Set it before Open.
	HasLocks bool

	ensemble *Ensemble
	handler  Handler
	ctx      context.Context
	cancel   context.CancelCauseFunc
	done     chan struct{} // closed when run has returned
	ended    bool          // the server has ended the session; valid once done is closed

	// Set by the first connection.
	id     int64
	passwd [16]byte
	ttl    time.Duration // the session timeout that the server has granted

	mu       sync.Mutex
	conn     *Conn         // the latest connection
	replaced chan struct{} // closed when conn is replaced
	refusal  error         // why the last attempt to replace conn has failed
	from     time.Time     // the leader extended the session at this time or later; see type proof
}

// NewSession returns a session that will ask for the timeout ttl. Call Open next.
func (e *Ensemble) NewSession(ttl time.Duration, h Handler) *Session {
	s := &Session{ensemble: e, handler: h, ttl: ttl, done: make(chan struct{}), replaced: make(chan struct{})}
	s.ctx, s.cancel = context.WithCancelCause(e.ctx)
	return s
}

// Open connects the session, and keeps it connected until it stops.
//
// If there is only one address, and it falls silent after the handshake, it gets a second try with the doubled
// timeout. Otherwise a pause of one second, as for a slow disk, would fail a program's first call.
func (s *Session) Open(ctx context.Context) error {
	e, began := s.ensemble, time.Now()
	wasSilent := e.timeouts.Load() > 0
	c, err := s.connect(ctx, began)
	if errors.Is(err, ErrDisconnected) && ctx.Err() == nil && !wasSilent && e.timeouts.Load() > 0 && e.addresses.Load() == 1 {
		c, err = s.connect(ctx, began)
	}
	if err != nil {
		s.Stop(err)
		return err
	}
	e.hasConnected.Store(true)
	s.use(c)
	e.Go(s.run)
	return nil
}

// ID returns the ID that the server has given the session.
func (s *Session) ID() int64 { return s.id }

// Context returns a context that ends when the session stops. Its cause is the reason.
func (s *Session) Context() context.Context { return s.ctx }

// Expiry returns the granted timeout, and the latest extension that heartbeats have proved.
func (s *Session) Expiry() driver.Expiry {
	s.mu.Lock()
	defer s.mu.Unlock()
	return driver.Expiry{From: s.from, TTL: s.ttl}
}

// Do runs f on the session's connection. If f returns ErrDisconnected, Do runs it again on the
// next one. So f must be safe to repeat after a lost reply.
func (s *Session) Do(ctx context.Context, f func(*Conn) error) error {
	for {
		c, err := s.Conn(ctx)
		if err != nil {
			return err
		}
		if err := f(c); !errors.Is(err, ErrDisconnected) {
			return err
		}
	}
}

// Conn returns the session's connection. It waits while the session is disconnected.
func (s *Session) Conn(ctx context.Context) (*Conn, error) {
	for {
		s.mu.Lock()
		c, replaced, refusal := s.conn, s.replaced, s.refusal
		s.mu.Unlock()
		switch down := c.Err() != nil; {
		case s.ctx.Err() != nil:
			return nil, context.Cause(s.ctx)
		case ctx.Err() != nil && down && refusal != nil:
			// Only its text: a permanent error would claim that no request has had an effect.
			return nil, fmt.Errorf("%w: %w (%s)", c.Err(), context.Cause(ctx), refusal.Error())
		case ctx.Err() != nil && down:
			return nil, fmt.Errorf("%w: %w", c.Err(), context.Cause(ctx))
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case !down:
			return c, nil
		}
		select {
		case <-replaced:
		case <-s.ctx.Done():
		case <-ctx.Done():
		}
	}
}

// Connected reports whether the session has a connection now.
func (s *Session) Connected() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ctx.Err() == nil && s.conn.Err() == nil
}

// run keeps the session connected. When s.ctx ends, run asks the server to end the session, or only disconnects.
func (s *Session) run() {
	defer close(s.done)
	outage := time.Now()
	for {
		select {
		case <-s.conn.down:
		case <-s.ctx.Done():
			if s.HasLocks && errors.Is(context.Cause(s.ctx), errClosed) {
				s.conn.Close()
			} else {
				s.ended = s.conn.endSession()
			}
			return
		}
		s.ensemble.nextServer(s.conn.server)
		// A server may close every connection at the first request. So a connection ends
		// the outage only if it has lasted for a second.
		if time.Since(s.conn.sent) > time.Second {
			outage = time.Now()
		}
		for wait := s.pauseAfter(time.Since(outage)); s.conn.Err() != nil; wait = s.backoff(outage) {
			if !task.Sleep(s.ctx, task.About(wait)) {
				return
			}
			c, err := s.connect(s.ctx, outage)
			switch {
			case err == nil:
				s.use(c)
			case errors.Is(err, driver.ErrNotHeld):
				s.ended = !errors.Is(err, ErrTimeoutReduced)
				s.handler.Lost(err)
				s.Stop(err)
				return
			default:
				s.mu.Lock()
				s.refusal = err
				s.mu.Unlock()
			}
		}
	}
}

// use makes c the session's connection.
func (s *Session) use(c *Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conn, s.refusal = c, nil
	close(s.replaced)
	s.replaced = make(chan struct{})
}

// Stop makes later calls fail with cause. If the session is connected, it is ended in the background.
func (s *Session) Stop(cause error) { s.cancel(cause) }

// End stops the session, and returns nil if a server confirms that it has ended. If the connection was
// broken, End connects once more. Otherwise the session's nodes would stay until it expires.
func (s *Session) End(ctx context.Context) error {
	s.Stop(ErrEnded)
	select {
	case <-s.done:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if s.ended {
		return nil
	}
	return s.ensemble.Expire(ctx, s)
}

// Expire ends s on a new connection. If s is still running, it finds that it has expired.
func (e *Ensemble) Expire(ctx context.Context, s *Session) error {
	g, err := e.reach(ctx, s, e.LookUp(ctx, s.ttl), time.Now(), s.greetAndEnd)
	if errors.Is(err, errExpired) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("session %x was not ended, and expires after %v: %w", uint64(s.id), s.ttl, err)
	}
	g.tcp.Close()
	return nil
}
