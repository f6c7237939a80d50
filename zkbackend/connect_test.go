package zkbackend

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock/internal/harness/faultproxy"
)

// The leader freezes. The followers are silent too, until they give up on it. Then they close
// connections until they have elected a new leader. By then the timeouts are long, so the
// session must not wait for its handshake with the old leader before it asks the others again.
func TestFrozenLeaderDelaysNoOtherServer(t *testing.T) {
	t.Parallel()
	server := patient(t)
	leader, follower := server.Proxy(t), server.Proxy(t)
	var frozen, elected atomic.Bool
	waited := make(chan struct{}, 1)
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr == leader.Addr() && frozen.Load() {
			elected.Store(true) // the election ends at the worst moment
			if <-ctx.Done(); errors.Is(ctx.Err(), context.DeadlineExceeded) && len(waited) == 0 {
				waited <- struct{}{}
			}
			return nil, ctx.Err()
		}
		if frozen.Load() && !elected.Load() {
			return nil, errCut
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	b := newTestBackend(t, &Options{Root: testRoot(t), Dial: dial}, leader.Addr(), follower.Addr())
	s := mustOpen(t, b, patientTTL)
	l := mustAcquire(t, s, "a")
	b.timeouts.Store(100) // as after some rounds of silence
	frozen.Store(true)
	s.testConn().kill()
	if err := l.Release(within(t, patientTTL)); err != nil {
		t.Error(err)
	}
	if len(waited) > 0 {
		t.Error("the session has waited until its handshake with the frozen leader timed out")
	}
}

// Pauses grow with an outage, but must not use up the time in which the session can be saved.
func TestPausesShrinkBeforeExpiry(t *testing.T) {
	s := &session{ttl: 30 * time.Second, from: time.Now().Add(-26 * time.Second)}
	if d := s.pauseAfter(11 * time.Second); d > 250*time.Millisecond {
		t.Errorf("with 4 s left, the pause is %v", d)
	}
}

// The network becomes so slow that handshakes with several servers overlap, and each takes the
// session away from the one before. The session must settle on one server nevertheless.
func testOverlappingHandshakes(t *testing.T) {
	server := patient(t)
	var addrs []string
	var proxies []*faultproxy.Proxy
	for range 3 {
		p := server.Proxy(t)
		addrs, proxies = append(addrs, p.Addr()), append(proxies, p)
	}
	b := newTestBackend(t, &Options{Root: testRoot(t)}, addrs...)
	s := mustOpen(t, b, patientTTL)
	for _, p := range proxies {
		p.Delay(550 * time.Millisecond) // a round trip takes longer than the head start
	}
	broken := s.testConn()
	broken.kill()
	eventually(t, "the session has a new connection", func() bool { return s.testConn() != broken })
	if _, err := s.heartbeat(s.testConn()); err != nil {
		t.Error(err)
	}
	for _, p := range proxies {
		p.Heal()
	}
}
