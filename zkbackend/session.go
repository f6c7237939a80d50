package zkbackend

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"example.com/distlock/driver"
)

// A session is one ZooKeeper session. It outlives its connections.
type session struct {
	backend *backend
	ctx     context.Context // canceled when the session ends; the cause is the reason
	end     context.CancelCauseFunc
	done    chan struct{} // closed when run has returned
	ended   bool          // the server has ended the session; valid once done is closed

	// Set by the first connection.
	id     int64
	passwd [16]byte
	ttl    time.Duration // the session timeout that the server has granted

	mu       sync.Mutex
	conn     *connection        // the latest connection
	replaced chan struct{}      // closed when conn is replaced
	refusal  error              // why the last attempt to replace conn has failed
	from     time.Time          // the leader extended the session at this time or later; see type proof
	nodes    map[string]*lock   // this session's locks, by the path of their node
	waiters  map[string][]*lock // this session's waiting locks, by the paths of their predecessors
	size     int                // of the paths of all nodes that may exist; see maxSessionSize
	strays   []stray

	// Paths of the nodes of granted locks, for watchNodes.
	granted, grantedBefore []string
}

// OpenSession implements driver.SessionDriver.
func (b *backend) OpenSession(ctx context.Context, ttl time.Duration) (driver.Session, driver.Expiry, error) {
	s, expiry, err := b.openSession(ctx, ttl)
	if err != nil {
		return nil, expiry, err // not a nil *session
	}
	return s, expiry, nil
}

func (b *backend) openSession(ctx context.Context, ttl time.Duration) (*session, driver.Expiry, error) {
	s := &session{
		backend: b, ttl: ttl, done: make(chan struct{}), replaced: make(chan struct{}),
		nodes: make(map[string]*lock), waiters: make(map[string][]*lock),
	}
	s.ctx, s.end = context.WithCancelCause(b.ctx)
	c, err := s.connectFirst(ctx)
	if err != nil {
		s.end(err)
		return nil, driver.Expiry{}, err
	}
	b.hasConnected.Store(true)
	s.replaceConnection(c)
	expiry := s.expiry()
	b.running.Go(s.run)
	return s, expiry, nil
}

// Renew sends a heartbeat. If another heartbeat would complete a proof, Renew sends it at
// once. The error of this second heartbeat does not matter, since the first has renewed the
// session. Type proof explains why the expiry counts from an earlier heartbeat. With the second
// heartbeat, a proof is at most about half a session timeout old.
func (s *session) Renew(ctx context.Context) (driver.Expiry, error) {
	err := s.do(ctx, func(c *connection) error {
		again, err := s.heartbeat(c)
		if err == nil && again {
			_, _ = s.heartbeat(c)
		}
		return err
	})
	if err != nil {
		return driver.Expiry{}, err
	}
	return s.expiry(), nil
}

func (s *session) expiry() driver.Expiry {
	s.mu.Lock()
	defer s.mu.Unlock()
	return driver.Expiry{From: s.from, TTL: s.ttl}
}

// do runs f on the session's connection. If the connection breaks, do runs f again on the
// next one. So f must be safe to repeat after a lost reply. For that, the name of each node contains an
// ID that its attempt has chosen, and setUp makes the new server catch up before it gets other requests.
func (s *session) do(ctx context.Context, f func(*connection) error) error {
	for {
		c, err := s.connection(ctx)
		if err != nil {
			return err
		}
		if err := f(c); !errors.Is(err, errDisconnected) {
			return err
		}
	}
}

// connection returns the session's connection. While the session is disconnected,
// connection waits.
func (s *session) connection(ctx context.Context) (*connection, error) {
	for {
		s.mu.Lock()
		c, replaced, refusal := s.conn, s.replaced, s.refusal
		s.mu.Unlock()
		switch down := c.isDown(); {
		case s.ctx.Err() != nil:
			return nil, context.Cause(s.ctx)
		case ctx.Err() != nil && down && refusal != nil:
			// Only its text: a permanent error would claim that no request has had an effect.
			return nil, fmt.Errorf("%w: %w (%s)", c.explain(errDisconnected), context.Cause(ctx), refusal.Error())
		case ctx.Err() != nil && down:
			return nil, fmt.Errorf("%w: %w", c.explain(errDisconnected), context.Cause(ctx))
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

func (s *session) connected() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ctx.Err() == nil && !s.conn.isDown()
}

// run keeps the session connected. When s.ctx ends, run asks the server to end the session.
func (s *session) run() {
	defer close(s.done)
	outage := time.Now()
	for {
		select {
		case <-s.conn.down:
		case <-s.ctx.Done():
			s.ended = s.conn.endSession()
			return
		}
		s.backend.nextServer(s.conn.server)
		// A server may close every connection at the first request. So a connection ends
		// the outage only if it has lasted for a second.
		if time.Since(s.conn.sent) > time.Second {
			outage = time.Now()
		}
		for s.conn.isDown() {
			if !s.pause(s.ctx, outage) {
				return
			}
			c, err := s.connect(s.ctx, outage)
			switch {
			case err == nil:
				s.replaceConnection(c)
			case errors.Is(err, driver.ErrNotHeld):
				s.ended = !errors.Is(err, errTimeoutReduced)
				s.lose(err)
				return
			default:
				s.mu.Lock()
				s.refusal = err
				s.mu.Unlock()
			}
		}
	}
}

// setUp prepares a new connection. The heartbeat makes the server catch up with the
// leader, so that the server knows the effects of all earlier requests. Then setUp
// watches the nodes of all locks again. If a node was deleted during the outage, its lock
// is reported as lost before the session is renewed. Renewals do not wait for the search for hidden nodes.
func (s *session) setUp(c *connection) error {
	if err := c.authenticate(); err != nil {
		return err
	}
	if err := c.checkVersion(); err != nil {
		return err
	}
	if _, err := s.heartbeat(c); err != nil {
		return err
	}
	if err := s.deleteStrays(c); err != nil {
		return err
	}
	s.mu.Lock()
	paths := slices.Collect(maps.Keys(s.nodes))
	s.mu.Unlock()
	if len(paths) > 0 {
		s.backend.running.Go(func() { c.pollListed(paths) })
	}
	c.watchOwn(paths) // if c has broken, no heartbeat succeeds on it, and the next connection repeats all this
	return nil
}

// replaceConnection makes c the session's connection. It wakes all waiters, which then find
// their predecessors again and watch them on c.
func (s *session) replaceConnection(c *connection) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conn, s.refusal = c, nil
	close(s.replaced)
	s.replaced = make(chan struct{})
	for _, waiters := range s.waiters {
		for _, l := range waiters {
			l.predecessors, l.watching = nil, nil
			l.wakeUp()
		}
	}
	clear(s.waiters)
	for _, l := range s.nodes {
		l.predecessors = nil // even if it does not wait yet, since its node may be hidden now
	}
}

// heartbeat writes to the session's heartbeat node and adds the write to the proof. It
// reports whether another heartbeat, sent at once, would complete a proof.
func (s *session) heartbeat(c *connection) (again bool, err error) {
	sent, err := c.writeHeartbeat()
	if err != nil {
		return false, err
	}
	confirmed := time.Now()
	s.backend.latency.Store(int64(confirmed.Sub(sent)))
	s.backend.timeouts.Store(0)
	s.mu.Lock()
	defer s.mu.Unlock()
	again = c.proof.add(sent, confirmed)
	if c.proof.from.After(s.from) {
		s.from = c.proof.from
	}
	return again, nil
}
