package zkbackend

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock/driver"
)

// This file decides which server a session connects to, and how long it waits for each.

// connectFirst connects a new session. If there is only one address, and it falls silent, there is no other
// to turn to, so it gets a second try with the doubled timeout. Otherwise a pause of one second, as for a
// slow disk, would fail a program's first call.
func (s *session) connectFirst(ctx context.Context) (*connection, error) {
	b, began := s.backend, time.Now()
	wasSilent := b.timeouts.Load() > 0
	c, err := s.connect(ctx, began)
	if err != nil && ctx.Err() == nil && !wasSilent && b.timeouts.Load() > 0 && b.addresses.Load() == 1 {
		return s.connect(ctx, began)
	}
	return c, err
}

// connect tries each server at least once. outage is the time since which the session has had
// no connection.
func (s *session) connect(ctx context.Context, outage time.Time) (c *connection, err error) {
	b := s.backend
	addrs := b.lookUp(ctx, b.headStart(s.ttl))
	for left := len(addrs); left > 0; left-- {
		var g greeting
		if g, err = s.reach(ctx, addrs, outage, s.greet); err != nil {
			return nil, err
		}
		if g.overtaken && g.response.Session != 0 && s.id != 0 {
			// Ask this server again. Its head start now suffices, so no other one is asked. Otherwise
			// handshakes on a slow network could displace each other for ever.
			g.tcp.Close()
			if g, err = s.reach(ctx, addrs, outage, s.greet); err != nil {
				return nil, err
			}
		}
		if c, err = s.newConnection(g); err == nil {
			if err = s.setUp(c); err == nil {
				return c, nil
			}
			if s.conn == nil { // the session is new and carries no locks
				c.endSession()
				s.id = 0
			}
			c.kill()
		}
		b.nextServer(g.server)
		if errors.Is(err, driver.ErrNotHeld) || isPermanent(err) || ctx.Err() != nil {
			break
		}
	}
	return nil, err
}

// reach returns the first handshake that a server answers, or an error once each server has
// failed.
//
// It begins with backend.server, and adds the next server when the last one has failed or has
// had its head start. From then on each server is retried independently. A slow server needs
// a long timeout, and a frozen one looks the same. If they took turns, a frozen leader would
// keep the session waiting while the others have long elected a new one. By then, a lock with the default
// TTL may have only 3 s left.
func (s *session) reach(ctx context.Context, addrs []address, outage time.Time, h handshake) (greeting, error) {
	type result struct {
		greeting
		err error
	}
	var (
		b       = s.backend
		results = make(chan result)
		begun   atomic.Int64 // counts handshakes
		wg      sync.WaitGroup
	)
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	keepTrying := func(server uint32) {
		for {
			n := begun.Add(1)
			g, err := s.dial(ctx, addrs[server%uint32(len(addrs))], h)
			g.server, g.overtaken = server, begun.Load() > n
			select {
			case results <- result{g, err}:
			case <-ctx.Done():
				if err == nil {
					g.tcp.Close()
				}
				return
			}
			if err == nil || isPermanent(err) || !s.pause(ctx, outage) {
				return
			}
		}
	}

	first := b.server.Load()
	var failures []failure // of the servers that were added; err is nil during the first attempt
	pending := func(f failure) bool { return f.err == nil }
	next := time.NewTimer(0)
	defer next.Stop()
	for {
		select {
		case <-ctx.Done():
			silent := addrs[(first+uint32(max(slices.IndexFunc(failures, pending), 0)))%uint32(len(addrs))]
			return greeting{}, fmt.Errorf("zookeeper: %s: %w", silent, context.Cause(ctx))
		case <-next.C:
			server := first + uint32(len(failures))
			b.server.Store(server)
			wg.Go(func() { keepTrying(server) })
			failures = append(failures, failure{addr: addrs[server%uint32(len(addrs))]})
			if len(failures) < len(addrs) {
				next.Reset(b.headStart(s.ttl))
			}
		case r := <-results:
			if r.err == nil {
				b.server.Store(r.server)
				b.slowDown(time.Since(r.dialed))
				return r.greeting, nil
			}
			i := int(r.server - first)
			failures[i].err = r.err
			switch {
			case len(failures) < len(addrs):
				if i == len(failures)-1 {
					next.Reset(0)
				}
			case !slices.ContainsFunc(failures, pending):
				// Next time, do not give a head start to a server that is known to be silent.
				if b.server.Store(r.server); errors.Is(r.err, errNoReply) {
					b.nextServer(r.server)
				}
				return greeting{}, mostTelling(failures)
			}
		}
	}
}

// nextServer selects the server after this one, unless another goroutine has already done
// so.
func (b *backend) nextServer(server uint32) { b.server.CompareAndSwap(server, server+1) }

// pause waits before a server is tried again, and reports whether ctx still runs.
func (s *session) pause(ctx context.Context, outage time.Time) bool {
	d := s.pauseAfter(time.Since(outage))
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d/2 + rand.N(d)):
		return true
	}
}

// pauseAfter returns the mean length of a pause. An election can take a fraction of a second or
// many seconds. The pause is proportional to the duration of the outage, so it adds little to
// either. It shrinks again as the session runs out of time.
func (s *session) pauseAfter(outage time.Duration) time.Duration {
	left := time.Until(s.expiry().From.Add(s.ttl))
	return min(max(outage/8, 25*time.Millisecond), max(left/16, 200*time.Millisecond))
}

// headStart returns how long a server may be silent before the driver asks the next one too.
// This is one second, or an eighth of the session timeout if that is less: then there is time
// to save the session at another server. Slow servers get twice as long as the last reply took.
func (b *backend) headStart(ttl time.Duration) time.Duration {
	return min(max(maxTimeout(ttl)/8, 2*time.Duration(b.latency.Load())), maxTimeout(ttl))
}

// requestTimeout returns how long the driver waits for the reply to a request before it gives
// up the connection. It doubles each time all servers have failed to reply. A server can fall silent
// without closing the connection, but with a fixed timeout a slow ensemble could never be used.
func (b *backend) requestTimeout(ttl time.Duration) time.Duration {
	rounds := min(b.timeouts.Load()/max(b.addresses.Load(), 1), 3)
	return min(b.headStart(ttl)<<rounds, maxTimeout(ttl))
}

// handshakeTimeout lets a handshake go on while the other servers have their head starts.
func (b *backend) handshakeTimeout(ttl time.Duration) time.Duration {
	return min(b.requestTimeout(ttl)*time.Duration(max(b.addresses.Load(), 1)), maxTimeout(ttl))
}

func maxTimeout(ttl time.Duration) time.Duration {
	return min(max(ttl, 1600*time.Millisecond), 8*time.Second)
}

// slowDown notes how long a handshake took. A quick one says nothing about the servers' disks,
// so only a heartbeat lowers the latency.
func (b *backend) slowDown(took time.Duration) {
	b.latency.Store(max(b.latency.Load(), int64(took)))
}
