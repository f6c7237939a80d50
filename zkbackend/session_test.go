package zkbackend

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
	"example.com/distlock/zkbackend/internal/conn"
)

func TestNegotiatedTimeout(t *testing.T) {
	b := newTestBackend(t, &Options{Root: testRoot(t)}, single(t))
	for requested, want := range map[time.Duration]time.Duration{100 * time.Millisecond: minTTL, 3 * time.Second: 3 * time.Second, time.Hour: longTTL} {
		if e := mustOpen(t, b, requested).Expiry(); e.TTL != want {
			t.Errorf("requested %v, got %v, want %v", requested, e.TTL, want)
		}
	}
}

// A server shortens the session timeout when the driver reconnects. The driver must give up the
// session and report the loss.
func TestTimeoutShortenedOnReconnect(t *testing.T) {
	p, addr := proxied(t)
	tp := new(tap)
	s := newSessionWith(t, &Options{Root: testRoot(t), Dial: tp.dial}, p.Addr())
	lost := make(chan error, 1)
	mustBeGranted(t, s.newLockWith("a", func(err error) { lost <- err }))
	tp.onHello(func(r []byte) { binary.BigEndian.PutUint32(r[8:], 1000) })
	p.Reset()
	if err := receive(t, lost); !mentions(err, longTTL.String(), "1s") {
		t.Errorf("Lost: %v", err)
	}
	if _, err := s.Renew(soon(t)); !errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("Renew: %v", err)
	}
	if err := s.End(soon(t)); err != nil {
		t.Errorf("End: %v", err)
	}
	mustBeEmpty(t, operator(t, addr), s, "a")
}

func TestFirstHeartbeats(t *testing.T) {
	addr := single(t)
	s := newSession(t, testRoot(t), addr)
	// A single heartbeat proves nothing, and neither do two that are close together.
	began, first := time.Now(), s.Expiry().From
	for i := range 2 {
		if e := mustRenew(t, s); time.Since(began) < longTTL/4 && !e.From.Equal(first) {
			t.Errorf("heartbeat %d moved From by %v", i, e.From.Sub(first))
		}
	}
	// Acquiring a lock does not extend the session.
	before := s.Expiry()
	mustAcquire(t, s, "a")
	if e := s.Expiry(); e != before {
		t.Errorf("Acquire moved From by %v", e.From.Sub(before.From))
	}
	c := operator(t, addr)
	path := s.tree.heartbeat(s.ID())
	_, st, err := c.Exists(path)
	if err != nil || st.EphemeralOwner != s.ID() {
		t.Errorf("%s: %+v %v", path, st, err)
	}
	if err := c.Delete(path, -1); err != nil { // the next heartbeat creates the node again
		t.Fatal(err)
	}
	mustRenew(t, s)
}

// The expiry of a session must count from the time at which a request was sent, not from
// the time of its reply.
func testExpiryCountsFromSendTime(t *testing.T) {
	px, addr := proxied(t)
	root := testRoot(t)
	newSession(t, root, addr) // creates the root
	const delay = 200 * time.Millisecond
	px.Delay(delay)
	const opConnect = 0
	var mu sync.Mutex
	requests := make(map[int32][]time.Time)
	note := func(op int32) {
		mu.Lock()
		defer mu.Unlock()
		if op == opCreate { // the first heartbeat
			op = opSetData
		}
		requests[op] = append(requests[op], time.Now())
	}
	check := func(what string, from time.Time, op int32) {
		t.Helper()
		mu.Lock()
		defer mu.Unlock()
		if !slices.ContainsFunc(requests[op], func(at time.Time) bool { return at.Sub(from).Abs() < delay/2 }) {
			t.Errorf("after %s: the expiry counts from %v, but the requests were sent at %v", what, from, requests[op])
		}
	}
	p := new(tap)
	p.on(func(op int32, _ []byte) error { note(op); return nil })
	b := newTestBackend(t, &Options{Root: root, Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
		defer note(opConnect) // the driver sends the connect request next
		return p.dial(ctx, network, addr)
	}}, px.Addr())
	s := mustOpen(t, b, shortTTL)
	opened := s.Expiry().From
	check("connecting", opened, opConnect)
	eventually(t, "heartbeats move From", func() bool {
		time.Sleep(2 * delay) // so that no request is sent close to the time of a reply
		if _, err := s.heartbeat(mustConn(t, s)); err != nil {
			t.Fatal(err)
		}
		return s.Expiry().From.After(opened)
	})
	check("a heartbeat", s.Expiry().From, opSetData)
}

// Replies are slow. Renew must succeed once a heartbeat is confirmed, and must not go on
// sending heartbeats that would prove a little more.
func testRenewWithSlowReplies(t *testing.T) {
	p, _ := proxied(t)
	s := mustOpen(t, newTestBackend(t, &Options{Root: testRoot(t)}, p.Addr()), shortTTL)
	p.Delay(shortTTL / 50)
	for began := time.Now(); time.Since(began) < shortTTL/2; {
		mustRenew(t, s)
	}
}

func TestEnd(t *testing.T) {
	t.Parallel()
	for _, reachable := range []bool{true, false} {
		t.Run(fmt.Sprintf("reachable=%t", reachable), func(t *testing.T) {
			p, addr := proxied(t)
			s, c := newSession(t, testRoot(t), p.Addr()), operator(t, addr)
			mustAcquire(t, s, "a")
			w := waiting(t, soon(t), mustEnqueue(t, s, "a"))
			if !reachable {
				p.Cut()
				p.Refuse()
			}
			if err := s.End(soon(t)); (err == nil) != reachable {
				t.Errorf("End: %v", err)
			}
			if r := receive(t, w); r.err == nil || errors.Is(r.err, driver.ErrNotHeld) {
				t.Errorf("Wait: %v", r.err)
			}
			if reachable {
				mustBeEmpty(t, c, s, "a")
				eventually(t, "no connection is open", func() bool { return p.Stats().Open == 0 })
			}
		})
	}
}

// A session whose connection has broken is ended on a new connection, if it has not expired.
func TestEndWhileDisconnected(t *testing.T) {
	for _, expired := range []bool{false, true} {
		t.Run(fmt.Sprintf("expired=%t", expired), func(t *testing.T) {
			p, addr := proxied(t)
			s, c := newSession(t, testRoot(t), p.Addr()), operator(t, addr)
			mustAcquire(t, s, "a")
			p.Refuse()
			p.Reset()
			if err := s.End(soon(t)); err == nil {
				t.Fatal("End succeeded without a server")
			}
			if expired {
				expire(t, s, addr)
			}
			p.Heal()
			if err := s.End(soon(t)); err != nil {
				t.Errorf("End: %v", err)
			}
			mustBeEmpty(t, c, s, "a")
			eventually(t, "no connection is open", func() bool { return p.Stats().Open == 0 })
		})
	}
}

// The server gets all requests, but its replies are lost. Each attempt to connect extends the
// session, so End must end it without waiting for a reply.
func TestEndWithoutReplies(t *testing.T) {
	t.Parallel()
	server := strict(t) // refuses even this request without credentials
	p := server.Proxy(t)
	s := mustOpenHasty(t, newTestBackend(t, &Options{Root: testRoot(t), Auth: []Auth{staff}}, p.Addr()), longTTL)
	mustAcquire(t, s, "a")
	disconnect(t, p, s)
	_ = s.End(soon(t)) // fails, but the session no longer reconnects
	p.Heal()
	p.CutReplies()
	c := staffAdmin(t, server.Addr())
	eventually(t, "the lock is free", func() bool {
		if s.End(soon(t)) == nil {
			t.Fatal("End succeeded without a reply")
		}
		return len(children(t, c, s, "a")) == 0
	})
}

func TestSessionEndsWhileWaiting(t *testing.T) {
	addr, root := single(t), testRoot(t)
	a, b := newSession(t, root, addr), newSession(t, root, addr)
	held := mustAcquire(t, a, "a")
	l := mustEnqueue(t, b, "a")
	w := waiting(t, soon(t), l)
	expire(t, b, addr)
	if r := receive(t, w); !errors.Is(r.err, driver.ErrNotHeld) {
		t.Fatalf("Wait: %v", r.err)
	}
	if err := l.Release(soon(t)); !errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("Release: %v", err)
	}
	eventually(t, "the driver knows that the session has ended", func() bool { return b.Context().Err() != nil })
	if _, _, err := b.newLock("a").Enqueue(soon(t)); !errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("Enqueue on a session that has ended: %v", err)
	}
	w = waiting(t, soon(t), mustEnqueue(t, mustOpen(t, b.backend, longTTL), "a"))
	mustRelease(t, held)
	mustFollow(t, receive(t, w), held.czxid)
}

// The session ends after the server has created the node and before the driver reads the
// queue.
func TestSessionEndsDuringAcquire(t *testing.T) {
	addr, root := single(t), testRoot(t)
	p := new(tap)
	mustAcquire(t, newSession(t, root, addr), "a")
	s := newSessionWith(t, &Options{Root: root, Dial: p.dial}, addr)
	p.once(opGetChildren2, func() error { expire(t, s, addr); return nil })
	if _, err := s.newLock("a").Acquire(soon(t)); !errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("Acquire: %v", err)
	}
}

// The session of the holder ends while the holder is connected. The driver must report the
// loss once.
func TestLossIsReportedWhenSessionEnds(t *testing.T) {
	addr, root := single(t), testRoot(t)
	a, b := newSession(t, root, addr), newSession(t, root, addr)
	lost := make(chan error, 2)
	held := a.newLockWith("a", func(err error) { lost <- err })
	mustBeGranted(t, held)
	l := mustEnqueue(t, b, "a")
	w := waiting(t, soon(t), l)
	expire(t, a, addr)
	// If the driver has just resumed the session, it may first see that the node is
	// deleted.
	if err := receive(t, lost); !errors.Is(err, zk.ErrSessionExpired) && !errors.Is(err, errNodeDeleted) {
		t.Errorf("Lost: %v", err)
	}
	mustFollow(t, receive(t, w), held.czxid)
	if _, err := a.Renew(soon(t)); !errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("Renew: %v", err)
	}
	if err := held.Release(soon(t)); !errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("Release: %v", err)
	}
	if err := a.End(soon(t)); err != nil {
		t.Errorf("End: %v", err)
	}
	mustBeHeld(t, mustOpen(t, a.backend, longTTL), "a") // the rival still holds the lock
	mustRelease(t, l)
	if len(lost) > 0 {
		t.Error("the loss was reported twice")
	}
}

// The names are longer than a Client allows, so that four locks fill the session.
func TestSessionSizeIsLimited(t *testing.T) {
	addr := single(t)
	s := newSession(t, testRoot(t), addr)
	name := func(letter string) string { return strings.Repeat(letter, 20_000) }
	s.size = maxSessionSize - 9*len(name("a")) // room for four nodes with their twins
	mustBeFull := func() {
		t.Helper()
		if _, err := s.newLock(name("d")).Acquire(soon(t)); !task.IsPermanent(err) || !mentions(err, "too many locks") {
			t.Fatalf("Acquire on a full session: %.200v", err)
		}
	}

	a := mustAcquire(t, s, name("a"))
	mustBeGranted(t, a)         // a repeated attempt counts once
	mustBeHeld(t, s, name("a")) // a failed attempt no longer counts
	mustEnqueue(t, s, name("a"))
	mustEnqueue(t, s, name("a"))
	mustAcquire(t, s, name("b"))
	mustBeFull()
	mustBeEmpty(t, operator(t, addr), s, name("d"))

	if a.Release(canceled(t)) == nil {
		t.Fatal("Release succeeded without a request")
	}
	mustBeFull()
	mustRelease(t, a)
	mustAcquire(t, s, name("c"))
}

func TestFullSessionGetsASuccessor(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const locks = 1000 // of 3 kB each
	b := newTestBackend(t, &Options{Root: testRoot(t)}, single(t))
	c := newClient(t, b, longTTL)
	if err := conn.ForNodes(locks, func(i int) error {
		_, err := c.Lock(within(t, time.Minute), strconv.Itoa(i)+strings.Repeat("/", 500))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	if sessions, _, err := operator(t, single(t)).Children(b.tree.sessions()); err != nil || len(sessions) != 2 {
		t.Errorf("the sessions are %q (%v), want two", sessions, err)
	}
}

func TestForbiddenLockDoesNotFillSession(t *testing.T) {
	addr := single(t)
	s := newSession(t, testRoot(t), addr)
	mustAcquire(t, s, "other") // creates the directory of all locks
	if _, err := operator(t, addr).Create(s.tree.lock("a"), nil, zk.FlagPersistent, zk.WorldACL(zk.PermAdmin)); err != nil {
		t.Fatal(err)
	}
	before := s.size
	if _, err := s.newLock("a").Acquire(soon(t)); !task.IsPermanent(err) {
		t.Fatalf("Acquire: %v", err)
	}
	if s.size != before {
		t.Errorf("the session has grown from %d to %d bytes", before, s.size)
	}
}

// A leader that wakes up answers handshakes before it steps down, and does not know the sessions of its successor.
// With local sessions, it even opens new ones.
func TestFormerLeaderDeniesSession(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	ensemble := testbed.ZooKeeper(t, 3, testbed.Own(), testbed.ZooKeeperConfig("localSessionsEnabled=true", "localSessionsUpgradingEnabled=true"))
	former := ensemble.Leader(t)
	mustAccept(t, ensemble.Addrs())
	former.Pause(t)
	var wake atomic.Bool
	b := newHastyBackend(t, &Options{Root: testRoot(t), Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
		tcp, err := new(net.Dialer).DialContext(ctx, network, addr)
		if addr == former.Addr() && wake.Swap(false) {
			if err := former.Fault().Resume(t.Context()); err != nil {
				t.Error(err)
			}
		}
		return tcp, err
	}}, ensemble.NextLeader(t, former).Addr(), former.Addr())
	s := mustOpenHasty(t, b, shortTTL)
	l := mustAcquire(t, s, "a")
	wake.Store(true)
	c, err := s.Conn(soon(t))
	if err != nil {
		t.Fatal(err)
	}
	c.Close() // the session goes to the other address
	mustRenew(t, s)
	mustRelease(t, l)
}
