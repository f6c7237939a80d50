package conn

import (
	"context"
	"errors"
	"io"
	"net"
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
		"former:1":               io.EOF,
		"former:1 down:2 down:3": io.EOF,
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

// Pauses grow with an outage, but must not use up the time in which the session can be saved.
func TestPausesShrinkBeforeExpiry(t *testing.T) {
	s := &Session{ttl: 30 * time.Second, from: time.Now().Add(-26 * time.Second)}
	if d := s.pauseAfter(11 * time.Second); d > 250*time.Millisecond {
		t.Errorf("with 4 s left, the pause is %v", d)
	}
}
