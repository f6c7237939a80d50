package conn

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// The leader freezes. The followers are silent too, until they give up on it. Then they close
// connections until they have elected a new leader. By then the timeouts are long, so the
// session must not wait for its handshake with the old leader before it asks the others again.
func TestFrozenLeaderDelaysNoOtherServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var frozen, elected atomic.Bool
		s := openFake(t, func(ctx context.Context, _, addr string) (net.Conn, error) {
			switch {
			case frozen.Load() && addr == "leader:1":
				elected.Store(true) // the election ends at the worst moment
				if <-ctx.Done(); errors.Is(ctx.Err(), context.DeadlineExceeded) {
					t.Error("the session has waited until its handshake with the frozen leader timed out")
				}
				return nil, ctx.Err()
			case frozen.Load() && !elected.Load():
				return nil, io.EOF
			}
			return fakeServer(func(c net.Conn) { io.Copy(io.Discard, c) }), nil
		}, "leader:1", "follower:1")
		s.ensemble.timeouts.Store(100) // as after some rounds of silence
		frozen.Store(true)
		s.conn.Close()
		synctest.Wait()
		if _, err := s.Conn(t.Context()); err != nil || !elected.Load() {
			t.Errorf("the session has not reconnected after the election: %v", err)
		}
	})
}

// A former leader and its followers deny the sessions of its successor, and open no new ones. In the table, a
// host's name says what it does.
func TestWhoMayDenySession(t *testing.T) {
	for servers, want := range map[string]error{
		"denies:1":                                 errExpired,
		"denies:1 unasked:2 unasked:3":             errExpired,
		"down:1 former:2 silent:3 denies:4":        errExpired,
		"former:1 silent:2 grants:3":               nil,
		"former:1 former:2 down:3 down:4 grants:5": nil,
		"former:1":               errHungUp,
		"former:1 down:2 down:3": errHungUp,
	} {
		synctest.Test(t, func(t *testing.T) {
			var dials sync.Map // the addresses that have denied the session, and are next asked for a new one
			e := NewEnsemble(Config{Dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
				kind, _, _ := strings.Cut(addr, ":")
				_, asksForNew := dials.LoadAndDelete(addr)
				switch {
				case kind == "grants":
					return answering(granted, func(net.Conn) {}), nil
				case kind == "denies" && asksForNew:
					return answering(granted, func(c net.Conn) { readPacket(c); readPacket(c); c.Write(frame(endXid, codeOK)) }), nil
				case kind == "denies", kind == "former" && !asksForNew:
					dials.Store(addr, nil)
					return answering(denied, func(net.Conn) {}), nil
				case kind == "silent":
					<-ctx.Done()
				case kind == "unasked":
					t.Errorf("%s: one confirmed denial was not enough", servers)
				}
				return nil, io.EOF
			}})
			defer e.Close()
			var addrs []Address
			for addr := range strings.FieldsSeq(servers) {
				addrs = append(addrs, Address{Host: "zk", HostPort: addr})
			}
			s := e.NewSession(time.Minute, noHandler{})
			s.id = 7
			g, err := e.reach(t.Context(), s, addrs, time.Now(), s.greet)
			if err == nil {
				g.tcp.Close()
			}
			if !errors.Is(err, want) {
				t.Errorf("%s: %v, want %v", servers, err, want)
			}
		})
	}
}

// The first server answers only after the second has been asked too. That handshake may still move the session, so
// the session must not rely on the answer.
func TestOvertakenHandshakeIsRepeated(t *testing.T) {
	for delay, want := range map[time.Duration]string{
		500 * time.Millisecond:  "slow:1",
		1500 * time.Millisecond: "slow:1 silent:2 slow:1",
	} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			var dialed []string
			e := NewEnsemble(Config{Servers: []string{"slow:1", "silent:2"}, Dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
				mu.Lock()
				dialed = append(dialed, addr)
				mu.Unlock()
				if addr == "silent:2" {
					<-ctx.Done()
					return nil, ctx.Err()
				}
				time.Sleep(delay)
				return answering(granted, func(net.Conn) {}), nil
			}})
			defer e.Close()
			s := e.NewSession(time.Minute, noHandler{})
			s.id = 7
			g, err := s.findServer(t.Context(), e.LookUp(t.Context(), s.ttl), time.Now())
			if err != nil {
				t.Fatal(err)
			}
			g.tcp.Close()
			if got := strings.Join(dialed, " "); got != want {
				t.Errorf("with an answer after %v, the session has dialed %q, want %q", delay, got, want)
			}
		})
	}
}

// Pauses grow with an outage, but must not use up the time in which the session can be saved.
func TestPausesShrinkBeforeExpiry(t *testing.T) {
	s := &Session{ttl: 30 * time.Second, from: time.Now().Add(-26 * time.Second)}
	if d := s.pauseAfter(11 * time.Second); d > 250*time.Millisecond {
		t.Errorf("with 4 s left, the pause is %v", d)
	}
}

// elect ends the connections of ten sessions, which the leader last extended age ago. Then the three servers hang up
// until the election is over. It returns the mean number of new connections, and how late the last session is back.
func elect(t *testing.T, ttl, age, election time.Duration) (dials float64, late time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		var electing atomic.Bool
		var count atomic.Int64
		sessions := make([]*Session, 10)
		for i := range sessions {
			sessions[i] = openFake(t, func(context.Context, string, string) (net.Conn, error) {
				if count.Add(1); electing.Load() {
					return nil, io.EOF
				}
				response := slices.Concat(granted[:8], int32s(int32(ttl.Milliseconds())), granted[12:])
				return answering(response, func(c net.Conn) { io.Copy(io.Discard, c) }), nil
			}, "a:1", "b:1", "c:1")
		}
		count.Store(0)
		electing.Store(true)
		for _, s := range sessions {
			s.from = time.Now().Add(-age)
			s.conn.Close()
		}
		synctest.Sleep(election)
		electing.Store(false)
		elected := time.Now()
		for _, s := range sessions {
			if _, err := s.Conn(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		dials, late = float64(count.Load())/float64(len(sessions)), time.Since(elected)
	})
	return dials, late
}

func TestElectionCostsFewConnections(t *testing.T) {
	for election, most := range map[time.Duration]float64{400 * time.Millisecond: 4, 2 * time.Second: 12} {
		dials, late := elect(t, 30*time.Second, 12*time.Second, election)
		if dials > most || late > 1500*time.Millisecond {
			t.Errorf("an election of %v: %.1f connections for each session, and the last is %v late", election, dials, late)
		}
	}
}

func TestSessionIsBackSoon(t *testing.T) {
	for name, c := range map[string]struct{ ttl, age, election time.Duration }{
		"only its connection has failed": {30 * time.Second, 0, 0},
		"its timeout is short":           {6 * time.Second, 0, 200 * time.Millisecond},
		"a deadline may be near":         {30 * time.Second, 16 * time.Second, 200 * time.Millisecond},
	} {
		if _, late := elect(t, c.ttl, c.age, c.election); late > 40*time.Millisecond {
			t.Errorf("a session is %v late, although %s", late, name)
		}
	}
}
