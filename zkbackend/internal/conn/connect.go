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
	"example.com/distlock/internal/lib/core/task"
)

// This file decides which server a session connects to, and when.

// connect tries each server at least once. outage is the time since which the session has had
// no connection.
func (s *Session) connect(ctx context.Context, outage time.Time) (c *Conn, err error) {
	e := s.ensemble
	addrs := e.LookUp(ctx, s.ttl)
	for left := len(addrs); left > 0; left-- {
		var g greeting
		began := time.Now()
		if g, err = e.reach(ctx, s, e.withSpares(addrs), outage, s.greet); err != nil {
			if len(addrs) == 1 && s.id != 0 && time.Since(began) >= e.headStart(s.ttl) {
				e.measure(addrs[0], s.ttl)
			}
			return nil, err
		}
		if g.overtaken && s.id != 0 {
			// Ask this server again. Its head start now suffices, so no other one is asked. Otherwise
			// handshakes on a slow network could displace each other for ever.
			g.tcp.Close()
			if g, err = e.reach(ctx, s, e.withSpares(addrs), outage, s.greet); err != nil {
				return nil, err
			}
		}
		if c, err = s.adopt(g); err == nil {
			if err = s.setUp(c); err == nil {
				return c, nil
			}
			if s.conn == nil { // the session is new, so nobody relies on it
				c.endSession()
				s.id = 0
			}
			c.Close()
		}
		e.nextServer(g.server)
		if errors.Is(err, driver.ErrNotHeld) || task.IsPermanent(err) || ctx.Err() != nil {
			break
		}
	}
	return nil, err
}

// adopt makes a Conn of g if its timeout suffices. Otherwise it closes g's network connection.
func (s *Session) adopt(g greeting) (*Conn, error) {
	r := g.response
	switch ttl := time.Duration(r.Timeout) * time.Millisecond; {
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
		if err := c.finish("credentials of scheme "+a.Scheme, c.zk.AddAuth(a.Scheme, a.Credentials)); err != nil {
			return err
		}
	}
	return s.handler.SetUp(c)
}

// reach returns the first handshake in which a server grants the session, or an error once each server has
// failed. It returns errExpired as soon as one server has denied the session.
//
// It begins with Ensemble.server, and adds the next server when the last one has failed or has
// had its head start. From then on each server is retried independently. A slow server needs
// a long timeout, and a frozen one looks the same. If they took turns, a frozen leader would
// keep the session waiting while the others have long elected a new one. By then, a session with the default
// timeout may have only 3 s left.
func (e *Ensemble) reach(ctx context.Context, s *Session, addrs []Address, outage time.Time, h handshake) (greeting, error) {
	type result struct {
		greeting
		err error
	}
	var (
		results = make(chan result)
		begun   atomic.Int64 // counts handshakes
		wg      sync.WaitGroup
	)
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	address := func(server uint32) Address { return addrs[(e.First+server)%uint32(len(addrs))] }
	keepTrying := func(server uint32) {
		for {
			n := begun.Add(1)
			g, err := e.dial(ctx, address(server), s.ttl, h)
			g.server, g.overtaken = server, begun.Load() > n
			select {
			case results <- result{g, err}:
			case <-ctx.Done():
				if err == nil {
					g.tcp.Close()
				}
				return
			}
			if err == nil || errors.Is(err, errExpired) || task.IsPermanent(err) || !task.Sleep(ctx, task.About(s.backoff(outage))) {
				return
			}
		}
	}

	first := e.server.Load()
	var failures []failure // of the servers that were added; err is nil during the first attempt
	pending := func(f failure) bool { return f.err == nil }
	next := time.NewTimer(0)
	defer next.Stop()
	for {
		select {
		case <-ctx.Done():
			silent := address(first + uint32(max(slices.IndexFunc(failures, pending), 0)))
			return greeting{}, fmt.Errorf("zookeeper: %s: %w", silent, context.Cause(ctx))
		case <-next.C:
			server := first + uint32(len(failures))
			e.server.Store(server)
			wg.Go(func() { keepTrying(server) })
			failures = append(failures, failure{addr: address(server)})
			if len(failures) < len(addrs) {
				next.Reset(e.headStart(s.ttl))
			}
		case r := <-results:
			if r.err == nil {
				e.server.Store(r.server)
				e.ExpectLatency(time.Since(r.dialed))
				return r.greeting, nil
			}
			i := int(r.server - first)
			failures[i].err = r.err
			switch {
			case errors.Is(r.err, errExpired):
				return greeting{}, r.err
			case len(failures) < len(addrs):
				if i == len(failures)-1 {
					next.Reset(0)
				}
			case !slices.ContainsFunc(failures, pending):
				// Next time, do not give a head start to a server that is known to be silent.
				if e.server.Store(r.server); errors.Is(r.err, ErrNoReply) {
					e.nextServer(r.server)
				}
				return greeting{}, mostTelling(failures)
			}
		}
	}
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
