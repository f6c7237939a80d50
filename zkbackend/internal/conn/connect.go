package conn

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
)

// This file decides which server a session connects to, and when.

// connect tries each server at least once. outage is the time since which the session has had
// no connection.
func (s *Session) connect(ctx context.Context, outage time.Time) (*Conn, error) {
	addrs := s.ensemble.LookUp(ctx, s.ttl)
	for left := len(addrs); ; left-- {
		g, err := s.findServer(ctx, addrs, outage)
		if err != nil {
			return nil, err
		}
		c, err := s.establish(g)
		if err == nil {
			return c, nil
		}
		s.ensemble.nextServer(g.server)
		isHopeless := errors.Is(err, driver.ErrNotHeld) || task.IsPermanent(err)
		if isHopeless || left == 1 || ctx.Err() != nil {
			return nil, err
		}
	}
}

// findServer returns a handshake that opens or resumes the session.
//
// Each handshake for an open session moves it to its server, and ends its earlier connection. The handshakes for a
// new session cannot disturb each other.
func (s *Session) findServer(ctx context.Context, addrs []Address, outage time.Time) (greeting, error) {
	e := s.ensemble
	resuming := s.id != 0
	began := time.Now()
	g, err := e.reach(ctx, s, e.withSpares(addrs), outage, s.greet)
	if err != nil {
		sparesMayHaveDisplaced := resuming && len(addrs) == 1 && time.Since(began) >= e.headStart(s.ttl)
		if sparesMayHaveDisplaced {
			e.measure(addrs[0], s.ttl)
		}
		return greeting{}, err
	}
	if resuming && g.overtaken {
		// Ask this server again. Its head start now suffices, so no other one is asked. Otherwise
		// handshakes on a slow network could displace each other for ever.
		g.tcp.Close()
		return e.reach(ctx, s, e.withSpares(addrs), outage, s.greet)
	}
	return g, nil
}

// establish makes a Conn of g that is ready for requests. If that fails, it closes g's network connection.
func (s *Session) establish(g greeting) (*Conn, error) {
	c, err := s.adopt(g)
	if err != nil {
		return nil, err
	}
	if err := s.setUp(c); err != nil {
		if s.conn == nil { // the session is new, so nobody relies on it
			c.endSession()
			s.id = 0
		}
		c.Close()
		return nil, err
	}
	return c, nil
}

// adopt makes a Conn of g if its timeout suffices. Otherwise it closes g's network connection.
func (s *Session) adopt(g greeting) (*Conn, error) {
	r := g.response
	ttl := time.Duration(r.Timeout) * time.Millisecond
	switch {
	case s.id == 0:
		s.id, s.passwd, s.ttl = r.Session, r.Passwd, ttl
	case ttl < s.ttl:
		// The leader now uses the shorter timeout, but Expiry has promised the longer one. So the session is
		// lost. Ending it here would delete its nodes before their owners have stopped.
		g.tcp.Close()
		return nil, fmt.Errorf("%w: zookeeper: %s: %w from %v to %v; all servers need the same maxSessionTimeout",
			driver.ErrNotHeld, g.addr, ErrTimeoutReduced, s.ttl, ttl)
	}
	return newConn(s, g)
}

// setUp sends the credentials, which the server needs on every connection, and passes c to the Handler.
func (s *Session) setUp(c *Conn) error {
	for _, a := range s.ensemble.Auth {
		c.begin()
		err := c.zk.AddAuth(a.Scheme, a.Credentials)
		err = c.finish("credentials of scheme "+a.Scheme, err)
		if err != nil {
			return err
		}
	}
	return s.handler.SetUp(c)
}

// reach returns the first handshake in which a server grants the session, or an error once each server has
// failed. It returns errExpired as soon as one server has denied the session.
//
// The servers race, beginning with Ensemble.server, and each is retried independently. A slow server needs
// a long timeout, and a frozen one looks the same. If they took turns, a frozen leader would
// keep the session waiting while the others have long elected a new one. By then, a session with the default
// timeout may have only 3 s left.
func (e *Ensemble) reach(ctx context.Context, s *Session, addrs []Address, outage time.Time, h handshake) (greeting, error) {
	first := e.server.Load()
	server := func(entrant int) uint32 { return first + uint32(entrant) }
	address := func(entrant int) Address { return addrs[(e.First+server(entrant))%uint32(len(addrs))] }
	var (
		entrants   int          // that have begun
		handshakes atomic.Int64 // that have begun
		running    sync.WaitGroup
	)
	defer running.Wait() // handshakes read the session's ID, which the caller may set
	outcome := task.Race[greeting]{
		Entrants:  len(addrs),
		HeadStart: func(int) time.Duration { return e.headStart(s.ttl) },
		Go: func(compete func()) {
			e.server.Store(server(entrants)) // so that other sessions do not wait for the earlier servers too
			entrants++
			running.Go(compete)
		},
		Try: func(ctx context.Context, entrant int) (greeting, error) {
			n := handshakes.Add(1)
			g, err := e.dial(ctx, address(entrant), s.ttl, h)
			g.server = server(entrant)
			g.overtaken = handshakes.Load() > n
			return g, err
		},
		Final: func(_ int, err error) bool { return errors.Is(err, errExpired) },
		Retry: func(ctx context.Context, _ int, err error) bool {
			if errors.Is(err, errExpired) || task.IsPermanent(err) {
				return false
			}
			return task.Sleep(ctx, task.About(s.backoff(outage)))
		},
		Discard: func(g greeting) { g.tcp.Close() },
	}.Run(ctx)

	switch {
	case outcome.Entrant < 0: // ctx has ended
		silent := max(slices.Index(outcome.Failures, nil), 0)
		return greeting{}, fmt.Errorf("zookeeper: %s: %w", address(silent), context.Cause(ctx))
	case errors.Is(outcome.Err, errExpired):
		return greeting{}, outcome.Err
	case outcome.Err == nil:
		e.server.Store(outcome.Value.server)
		e.ExpectLatency(time.Since(outcome.Value.dialed))
		return outcome.Value, nil
	}

	// Next time, begin with the server that has failed last. But give no head start to one that is known to be silent.
	next := server(outcome.Entrant)
	if errors.Is(outcome.Err, ErrNoReply) {
		next++
	}
	e.server.Store(next)
	var failures []failure
	for entrant, err := range outcome.Failures {
		failures = append(failures, failure{addr: address(entrant), err: err})
	}
	return greeting{}, mostTelling(failures)
}

const (
	electionPause = time.Second
	rescueTime    = 4 * time.Second // before a deadline; in it, saving the session matters more than sparing the servers
)

// backoff returns the mean pause before a server that has failed is tried again. During an election the servers accept
// connections and hang up, and a fleet's handshakes take the CPU that they need. So a session stays away while it has
// time to spare. The earliest deadline is that of a lock with the largest safety margin, a third of the timeout.
func (s *Session) backoff(outage time.Time) time.Duration {
	spare := time.Until(s.Expiry().From.Add(s.ttl - s.ttl/3 - rescueTime))
	return max(s.pauseAfter(time.Since(outage)), min(spare/2, electionPause))
}

// pauseAfter returns the mean pause of a session in a hurry. An election can take a fraction of a second or
// many seconds. The pause is proportional to the duration of the outage, so it adds little to
// either. It shrinks again as the session runs out of time.
func (s *Session) pauseAfter(outage time.Duration) time.Duration {
	left := time.Until(s.Expiry().From.Add(s.ttl))
	return min(max(outage/8, 25*time.Millisecond), max(left/16, 200*time.Millisecond))
}
