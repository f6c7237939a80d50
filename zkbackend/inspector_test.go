package zkbackend

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/zkbackend/internal/conn"
)

// inspectorSession returns the session that the inspector has opened last.
func inspectorSession(b *backend) *session {
	s, _ := b.inspector.openings.Last().Result()
	return s
}

func TestInspectsShareOneSession(t *testing.T) {
	t.Parallel()
	p, _ := proxied(t)
	b := newTestBackend(t, &Options{Root: testRoot(t)}, p.Addr())
	var wg sync.WaitGroup
	const calls = 100
	for range calls {
		wg.Go(func() {
			if _, err := b.Inspect(within(t, time.Minute), "a"); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if n := p.Stats().Conns; n > calls/10 { // a stalled server can still cost a few
		t.Errorf("%d connections for %d calls", n, calls)
	}
}

// A follower may be behind. It has caught up when it confirms a write, so each Inspect must
// write before it reads.
func TestInspectWritesFirst(t *testing.T) {
	t.Parallel()
	p := new(tap)
	b := newTestBackend(t, &Options{Root: testRoot(t), Dial: p.dial}, single(t))
	mustInspect(t, b, "a")
	writes := p.count(opSetData)
	p.once(opGetChildren2, func() error {
		if p.count(opSetData) == writes {
			t.Error("Inspect has read without a write")
		}
		return nil
	})
	mustInspect(t, b, "a")
}

func TestIdleInspectorEndsItsSession(t *testing.T) {
	t.Parallel()
	p, _ := proxied(t)
	b := newTestBackend(t, &Options{Root: testRoot(t)}, p.Addr())
	b.inspector.maxIdle = 500 * time.Millisecond
	for range 2 {
		mustInspect(t, b, "a")
		eventually(t, "no connection is open", func() bool { return p.Stats().Open == 0 })
		receive(t, inspectorSession(b).Context().Done())
	}
}

// The session expires between two calls, and the driver learns of it only during the second.
func TestInspectAfterSessionHasExpired(t *testing.T) {
	t.Parallel()
	addr, root, p := single(t), testRoot(t), new(tap)
	held := mustAcquire(t, mustOpen(t, newTestBackend(t, &Options{Root: root}, addr), longTTL), "a")
	b := newTestBackend(t, &Options{Root: root, Dial: p.dial}, addr)
	mustInspect(t, b, "a")
	old := inspectorSession(b)
	p.once(opSetData, func() error { expire(t, old, addr); return errCut })
	if info := mustInspect(t, b, "a"); info.Number != uint64(held.czxid) || inspectorSession(b) == old {
		t.Errorf("%+v, want number %d from a new session", info, held.czxid)
	}
}

// Calls that wait for a session share the failure to open it. Otherwise they would fail one by one.
func TestInspectsShareFailure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newHastyBackend(t, &Options{Root: "/a", Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}}, "a:1")
		began := time.Now()
		var wg sync.WaitGroup
		for range 5 {
			wg.Go(func() {
				time.Sleep(time.Millisecond)
				const bothTries = time.Second + 2*time.Second
				if _, err := b.Inspect(t.Context(), "a"); !errors.Is(err, conn.ErrNoReply) || time.Since(began).Round(time.Second) != bothTries {
					t.Errorf("after %v: %v", time.Since(began), err)
				}
			})
		}
		wg.Wait()
	})
}

func TestInspectorPausesAfterFailure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newHastyBackend(t, &Options{Dial: func(context.Context, string, string) (net.Conn, error) { return nil, errCut }}, "a:1")
		began := time.Now()
		for i := range 5 {
			if _, err := b.Inspect(t.Context(), "a"); !errors.Is(err, errCut) || time.Since(began) != time.Duration(i)*openingGap {
				t.Errorf("call %d, after %v: %v", i, time.Since(began), err)
			}
		}
	})
}

func TestLongInspectKeepsItsSession(t *testing.T) {
	t.Parallel()
	b := newTestBackend(t, &Options{Root: testRoot(t)}, single(t))
	b.inspector.maxIdle = 50 * time.Millisecond
	err := b.inspect(soon(t), func(*conn.Conn) error {
		select {
		case <-inspectorSession(b).Context().Done():
			return errors.New("the session has ended during the call")
		case <-time.After(5 * b.inspector.maxIdle):
			return nil
		}
	})
	if err != nil {
		t.Error(err)
	}
}

// Each call has enough time for its requests, but not to connect.
func TestInspectorSessionOutlastsItsCaller(t *testing.T) {
	t.Parallel()
	const wait = 300 * time.Millisecond
	slowDial := func(ctx context.Context, network, address string) (net.Conn, error) {
		task.Sleep(ctx, 2*wait)
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	b := newTestBackend(t, &Options{Root: testRoot(t), Dial: slowDial}, single(t))
	eventually(t, "Inspect succeeds", func() bool {
		_, err := b.Inspect(within(t, wait), "a")
		return err == nil
	})
}
