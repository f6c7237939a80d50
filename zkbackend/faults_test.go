package zkbackend

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
	"example.com/distlock/zkbackend/internal/conn"
)

// The server executes a request, but the connection breaks before the reply arrives. The
// call must succeed on the next connection.
func TestCallsSurviveBrokenConnections(t *testing.T) {
	p, addr := proxied(t)
	root := testRoot(t)
	s, rival, c := newSession(t, root, p.Addr()), newSession(t, root, addr), operator(t, addr)
	createDir(t, s, "a")
	broken := func(call string, f func() error) {
		t.Helper()
		lost := p.Stats().Lost
		p.FailReplies(1)
		if err := f(); err != nil {
			t.Fatalf("%s: %v", call, err)
		}
		if p.Stats().Lost == lost {
			t.Errorf("%s: no reply was lost", call)
		}
	}

	l := s.newLockWith("a", func(err error) { t.Errorf("the lock was reported as lost: %v", err) })
	broken("Acquire", func() error { _, err := l.Acquire(soon(t)); return err })
	if n := children(t, c, s, "a"); len(n) != 1 {
		t.Fatalf("nodes %q", n)
	}
	mustBeHeld(t, rival, "a")
	broken("Renew", func() error { _, err := s.Renew(soon(t)); return err })
	broken("Release", func() error { return l.Release(soon(t)) })
	mustBeEmpty(t, c, s, "a")

	held := mustAcquire(t, rival, "a")
	broken("Acquire of a held lock", func() error {
		_, err := s.newLock("a").Acquire(soon(t))
		return want("Acquire", err, driver.ErrHeld)
	})
	l = s.newLock("a")
	broken("Enqueue", func() error { _, _, err := l.Enqueue(soon(t)); return err })
	if n := children(t, c, s, "a"); len(n) != 2 {
		t.Fatalf("nodes %q", n)
	}
	broken("Wait", func() error {
		w := waiting(t, soon(t), l)
		mustRelease(t, held) // the notification of this release is lost
		return receive(t, w).err
	})
	mustBeHeld(t, rival, "a")
	mustRelease(t, l)
	mustBeEmpty(t, c, s, "a")
}

// A server accepts requests but does not reply. After about a second the driver must turn
// to another server, for each kind of request and even if the session timeout is long.
func TestDriverLeavesSilentServer(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const ttl = longTTL
	server := sharedServer(t).Servers()[0]
	for _, call := range []string{"OpenSession", "Acquire", "Release", "Renew"} {
		t.Run(call, func(t *testing.T) {
			t.Parallel()
			first, second := server.Proxy(t), server.Proxy(t)
			b := newHastyBackend(t, &Options{Root: testRoot(t)}, first.Addr(), second.Addr())
			b.ensemble.First = 0
			var s *session
			var l *lock
			if call != "OpenSession" {
				s = mustOpenHasty(t, b, ttl)
				l = mustAcquire(t, s, "a")
			}
			first.Cut()
			cut := time.Now()
			var err error
			switch call {
			case "OpenSession":
				_, _, err = b.OpenSession(within(t, ttl), ttl)
			case "Acquire":
				_, err = s.newLock("b").Acquire(within(t, ttl))
			case "Release":
				err = l.Release(within(t, ttl))
			case "Renew":
				_, err = s.Renew(within(t, ttl))
			}
			if took := time.Since(cut); err != nil || took > ttl/12 {
				t.Errorf("%s: %v after %v", call, err, took)
			}
		})
	}
}

// These tests do little but wait. With t.Parallel, only one for each processor would run at a time.
func TestBadNetwork(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	var wg sync.WaitGroup
	for name, test := range map[string]func(*testing.T){
		"ExpiryCountsFromSendTime":    testExpiryCountsFromSendTime,
		"OverlappingHandshakes":       func(t *testing.T) { testOverlappingHandshakes(t, 3) },
		"OverlappingSpareHandshakes":  func(t *testing.T) { testOverlappingHandshakes(t, 1) },
		"OnlyServerStalls":            testOnlyServerStalls,
		"RenewWithSlowReplies":        testRenewWithSlowReplies,
		"ServerClosesEveryConnection": testServerClosesEveryConnection,
		"SlowServer":                  testSlowServer,
		"SweepGivesUp":                testSweepGivesUp,
	} {
		wg.Go(func() { t.Run(name, test) })
	}
	wg.Wait()
}

// If all servers are slow, the driver must wait longer for replies.
func testSlowServer(t *testing.T) {
	p, addr := proxied(t)
	root := testRoot(t)
	newSession(t, root, addr)       // creates the root
	p.Delay(600 * time.Millisecond) // a round trip takes longer than the initial timeout of one second
	b := newHastyBackend(t, &Options{Root: root}, p.Addr())
	var s driver.Session
	eventually(t, "a session is open", func() (ok bool) {
		var err error
		s, _, err = b.OpenSession(soon(t), shortTTL)
		return err == nil
	})
	conns := p.Stats().Conns
	for range 3 {
		_, err := s.Renew(soon(t))
		expect.NoError(t, err)
	}
	if n := p.Stats().Conns - conns; n > 0 {
		t.Errorf("the driver has reconnected %d times", n)
	}
}

// A new session survives one stall of the only server, as it would with a second server to turn to.
func testOnlyServerStalls(t *testing.T) {
	for _, during := range []string{"the handshake", "a request"} {
		// The server may stall a second time by itself.
		eventually(t, "a new backend survives a stall during "+during, func() bool {
			stalled, addr := proxied(t)
			var requests tap
			if during == "the handshake" {
				stalled.Cut()
			} else {
				requests.once(opCreate, func() error { stalled.Cut(); return nil })
			}
			var dials atomic.Int32
			b := newHastyBackend(t, &Options{Root: testRoot(t), Dial: func(ctx context.Context, network, direct string) (net.Conn, error) {
				if dials.Add(1) == 1 {
					return requests.dial(ctx, network, stalled.Addr())
				}
				return requests.dial(ctx, network, direct)
			}}, addr)
			_, _, err := b.OpenSession(t.Context(), longTTL)
			return err == nil && dials.Load() > 1
		})
	}
}

// The driver must reconnect soon after a short outage, such as the election of a leader.
// So it must try often at the beginning of an outage.
func TestDriverReconnectsOftenInShortOutage(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	p, _ := proxied(t)
	s := mustOpen(t, newTestBackend(t, &Options{Root: testRoot(t)}, p.Addr()), shortTTL)
	time.Sleep(shortTTL / 4) // the age of the session must not affect the pauses
	disconnect(t, p, s)
	before, began := p.Stats().Conns, time.Now()
	const perAttempt = 3 // or more, since a single address is tried on three connections
	eventually(t, "the driver has tried to connect a dozen times", func() bool { return p.Stats().Conns >= before+12*perAttempt })
	if took := time.Since(began); took > shortTTL/4 {
		t.Errorf("a dozen attempts to connect took %v", took)
	}
}

// Acquire finds the lock held and wants to delete its node, but the connection breaks.
// Release must delete the node on the next connection.
func TestNodeIsDeletedAfterReconnect(t *testing.T) {
	addr, root := single(t), testRoot(t)
	p := new(tap)
	a, b := newSession(t, root, addr), newSessionWith(t, &Options{Root: root, Dial: p.dial}, addr)
	held := mustAcquire(t, a, "a")
	ctx, cancel := context.WithCancel(soon(t))
	defer cancel()
	p.once(opDelete, func() error { cancel(); return errCut })
	l := b.newLock("a")
	if _, err := l.Acquire(ctx); errors.Is(err, driver.ErrHeld) || err == nil {
		t.Fatalf("Acquire: %v, want another error, since its node still exists", err)
	}
	mustRelease(t, l)
	if n := children(t, operator(t, addr), a, "a"); len(n) != 1 {
		t.Errorf("nodes %q", n)
	}
	mustRelease(t, held)
	mustAcquire(t, b, "a")
}

// The predecessor releases the lock while the waiter is disconnected.
func TestPredecessorLeavesWhileDisconnected(t *testing.T) {
	p, addr := proxied(t)
	root := testRoot(t)
	tp := new(tap)
	a, b := newSession(t, root, addr), newSessionWith(t, &Options{Root: root, Dial: tp.dial}, p.Addr())
	held := mustAcquire(t, a, "a")
	l := mustEnqueue(t, b, "a")
	reads := tp.count(opGetChildren2)
	w := waiting(t, soon(t), l)
	awaitWatches(t, tp, b, reads+2)
	broken := mustConn(t, b)
	disconnect(t, p, b)
	mustRelease(t, held)
	p.Heal()
	mustFollow(t, receive(t, w), held.czxid)
	if _, err := broken.Watch(l.path); !errors.Is(err, conn.ErrDisconnected) { // otherwise session.Do would not repeat it
		t.Errorf("Watch on the broken connection: %v", err)
	}
}

// Somebody deletes the node while the session is disconnected. Release must report that the
// lock was not held, even though it began before the session reconnected.
func TestReleaseAfterNodeWasDeleted(t *testing.T) {
	p, addr := proxied(t)
	s, c := newSession(t, testRoot(t), p.Addr()), operator(t, addr)
	l := mustAcquire(t, s, "a")
	disconnect(t, p, s)
	if err := c.Delete(l.path, -1); err != nil {
		t.Fatal(err)
	}
	released := make(chan error, 1)
	go func() { released <- l.Release(soon(t)) }()
	p.Heal()
	if err := receive(t, released); !errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("Release: %v, want ErrNotHeld", err)
	}
}

// The server resumes the session each time, but then closes the connection at the first
// request. The driver must not reconnect in a tight loop. Unlock must not return nil before
// the session has timed out, since the server keeps the lock until then.
func testServerClosesEveryConnection(t *testing.T) {
	addr := single(t)
	tp := new(tap)
	var dials atomic.Int64
	b := newHastyBackend(t, &Options{Root: testRoot(t), Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
		dials.Add(1)
		return tp.dial(ctx, network, addr)
	}}, addr)
	held, err := newClient(t, b, 2*time.Second).Lock(soon(t), "a")
	if err != nil {
		t.Fatal(err)
	}
	tp.on(func(int32, []byte) error { return errCut })
	before := dials.Load()
	eventually(t, "Unlock returns nil", func() bool { return held.Unlock() == nil })
	if left := children(t, operator(t, addr), &session{tree: b.tree}, "a"); len(left) > 0 {
		t.Errorf("Unlock returned nil, but the server still has %q", left)
	}
	if n := dials.Load() - before; n > 100 {
		t.Errorf("the driver has connected %d times within one session timeout", n)
	}
}

// The network becomes so slow that handshakes with several servers overlap, and each takes the
// session away from the one before. The session must settle on one server nevertheless. The same
// goes for the three connections to a single address.
func testOverlappingHandshakes(t *testing.T, addresses int) {
	server := sharedServer(t).Servers()[0]
	var addrs []string
	var proxies []*faultproxy.Proxy
	for range addresses {
		p := server.Proxy(t)
		addrs, proxies = append(addrs, p.Addr()), append(proxies, p)
	}
	b := newHastyBackend(t, &Options{Root: testRoot(t)}, addrs...)
	s := mustOpenHasty(t, b, longTTL)
	for _, p := range proxies {
		p.Delay(550 * time.Millisecond) // a round trip takes longer than the head start
	}
	hangUp(t, mustConn(t, s))
	if _, err := s.heartbeat(mustConn(t, s)); err != nil {
		t.Error(err)
	}
	for _, p := range proxies {
		p.Heal()
	}
}

func TestServersRefuseConnections(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	backendtest.RunOutages(t, sharedServer(t).Servers(), func(_ *testing.T, addrs []string, prefix string, opts ...distlock.Option) (*distlock.Client, error) {
		return New(addrs, &Options{Root: "/" + prefix}, opts...)
	})
}

func TestServerWithoutItsDataCausesWarning(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server, warnings := testbed.ZooKeeper(t, 1, testbed.Own()).Servers()[0], make(chan error, 10)
	b := newTestBackend(t, &Options{Root: testRoot(t)}, server.Addr())
	b.OnWarning(func(err error) { warnings <- err })
	s := mustOpen(t, b, shortTTL)
	for range 20 {
		mustRelease(t, mustAcquire(t, s, "a"))
	}
	_, lost := acquireWithMetadata(t, s, "a", "")
	server.Restart(t, false)
	receive(t, lost)
	s = mustOpen(t, b, shortTTL)
	mustAcquire(t, s, "a")
	mustAcquire(t, s, "b")
	if n := len(warnings); n != 1 || !mentions(<-warnings, "Generation") {
		t.Errorf("%d warnings, want one that names the remedy", n)
	}
}
