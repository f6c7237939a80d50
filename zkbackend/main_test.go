package zkbackend

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/zkbackend/internal/conn"
)

// The test servers grant session timeouts from minTTL, which is two ticks of 500 ms, to
// longTTL. Tests in which no session may expire use longTTL. Slow tests that wait for a part
// of the timeout use shortTTL.
const (
	minTTL   = time.Second
	shortTTL = 10 * time.Second
	longTTL  = time.Minute
)

// tolerateStalls makes the driver wait for replies as long as it ever does. Otherwise it would reconnect after a
// second, and repeat the requests that a test counts or disturbs. The next heartbeat undoes this, and each new
// connection sends one. So newTestBackend, mustOpen and mustRenew all call tolerateStalls.
func tolerateStalls(b *backend) { b.ensemble.ExpectLatency(longTTL) }

// newTestBackend returns a driver that is closed when the test ends.
func newTestBackend(t testing.TB, o *Options, addrs ...string) *backend {
	t.Helper()
	b := newHastyBackend(t, o, addrs...)
	tolerateStalls(b)
	return b
}

// newHastyBackend is like newTestBackend, for a test that waits until the driver gives up on a silent server.
func newHastyBackend(t testing.TB, o *Options, addrs ...string) *backend {
	t.Helper()
	b, err := newBackend(addrs, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := b.Close(context.Background()); err != nil {
			t.Errorf("Close: %v", err)
		}
	})
	return b
}

// newSession creates a driver and opens a session on it.
func newSession(t testing.TB, root string, addrs ...string) *session {
	t.Helper()
	return newSessionWith(t, &Options{Root: root}, addrs...)
}

func newSessionWith(t testing.TB, o *Options, addrs ...string) *session {
	t.Helper()
	return mustOpen(t, newTestBackend(t, o, addrs...), longTTL)
}

func mustOpen(t testing.TB, b *backend, ttl time.Duration) *session {
	t.Helper()
	s := mustOpenHasty(t, b, ttl)
	tolerateStalls(b)
	return s
}

// mustOpenHasty is like mustOpen, for a test that waits until the driver gives up on a silent server.
func mustOpenHasty(t testing.TB, b *backend, ttl time.Duration) *session {
	t.Helper()
	ctx := soon(t)
	s, e, err := b.OpenSession(ctx, ttl)
	for err != nil && !task.IsPermanent(err) && ctx.Err() == nil { // on a busy machine, the server may be slow
		s, e, err = b.OpenSession(ctx, ttl)
	}
	if err != nil {
		t.Fatalf("OpenSession: %v", err)
	}
	if e.From.IsZero() || e.TTL == 0 {
		t.Fatalf("OpenSession: %+v", e)
	}
	return s.(*session)
}

// testRoot returns a root that no other test uses.
func testRoot(t testing.TB) string { return "/" + testbed.Name(t) }

// newLock returns a new attempt to acquire a lock on session s.
func (s *session) newLock(name string) *lock { return s.newLockWith(name, func(error) {}) }

func (s *session) newLockWith(name string, lost func(error)) *lock {
	return s.backend.NewLock(driver.Request{Name: name, Owner: rand.Text()[:22], TTL: s.Expiry().TTL, Session: s, Lost: lost}).(*lock)
}

// within returns a context that ends after d.
func within(t testing.TB, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func soon(t testing.TB) context.Context { t.Helper(); return within(t, 30*time.Second) }

func canceled(t testing.TB) context.Context {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	return ctx
}

func mustAcquire(t testing.TB, s *session, name string) *lock {
	t.Helper()
	l := s.newLock(name)
	mustBeGranted(t, l)
	return l
}

func mustBeGranted(t testing.TB, l *lock) uint64 {
	t.Helper()
	number, err := l.Acquire(soon(t))
	if err != nil {
		t.Fatalf("Acquire: %v", err)
	}
	if number == 0 {
		t.Fatal("granted without a number")
	}
	return number
}

func mustBeHeld(t testing.TB, s *session, name string) {
	t.Helper()
	_, err := s.newLock(name).Acquire(soon(t))
	if err == nil {
		t.Fatalf("two holders at once: Acquire(%q) succeeded while the lock was held", name)
	}
	if !errors.Is(err, driver.ErrHeld) {
		t.Fatalf("Acquire of a held lock: %v", err)
	}
}

func mustRelease(t testing.TB, l *lock) {
	t.Helper()
	if err := l.Release(soon(t)); err != nil {
		t.Fatalf("Release: %v", err)
	}
}

// mustEnqueue joins the queue of a held lock.
func mustEnqueue(t testing.TB, s *session, name string) *lock {
	t.Helper()
	l := s.newLock(name)
	if _, granted, err := l.Enqueue(soon(t)); err != nil || granted {
		t.Fatalf("Enqueue: %v, %v", granted, err)
	}
	return l
}

// enqueueAndWait acquires the lock as distlock.Client.Lock does.
func enqueueAndWait(ctx context.Context, l *lock) (uint64, error) {
	number, granted, err := l.Enqueue(ctx)
	if granted || err != nil {
		return number, err
	}
	return l.Wait(ctx)
}

// waiting runs Wait in the background.
func waiting(t testing.TB, ctx context.Context, l *lock) <-chan waited {
	t.Helper()
	ch := make(chan waited, 1)
	go func() {
		number, err := l.Wait(ctx)
		ch <- waited{number, err}
	}()
	return ch
}

type waited struct {
	Number uint64
	err    error
}

// receive returns the next value of ch. It fails the test if there is none within 60 s.
func receive[T any](t testing.TB, ch <-chan T) T {
	t.Helper()
	select {
	case v := <-ch:
		return v
	case <-time.After(60 * time.Second):
		t.Fatal("received nothing within 60 s")
		panic("unreachable")
	}
}

// hangUp closes c, and returns when it has ended.
func hangUp(t testing.TB, c *conn.Conn) {
	t.Helper()
	c.Close()
	eventually(t, "the connection has ended", func() bool { return c.Err() != nil })
}

// mustFollow checks that the waiter got the lock, with a number above last.
func mustFollow(t testing.TB, r waited, last int64) {
	t.Helper()
	if r.err != nil {
		t.Fatalf("Wait: %v", r.err)
	}
	if r.Number <= uint64(last) {
		t.Fatalf("tokens out of order: %d after %d", r.Number, last)
	}
}

func mustRenew(t testing.TB, s *session) driver.Expiry {
	t.Helper()
	e, err := s.Renew(soon(t))
	if err != nil {
		t.Fatalf("Renew: %v", err)
	}
	tolerateStalls(s.backend)
	return e
}

// acquireWithoutReply calls Acquire, and cancels the call when p has dropped the reply to
// one of its requests. Until p.Heal the session cannot reconnect, so the outcome remains
// unknown.
func acquireWithoutReply(t testing.TB, p *faultproxy.Proxy, l *lock) {
	t.Helper()
	ctx, cancel := context.WithCancel(soon(t))
	defer cancel()
	p.Refuse()
	lost := p.Stats().Lost
	done := make(chan error, 1)
	go func() {
		_, err := l.Acquire(ctx)
		done <- err
	}()
	eventually(t, "a reply is lost", func() bool { return p.Stats().Lost > lost })
	cancel()
	if err := receive(t, done); err == nil {
		t.Fatal("Acquire succeeded without a reply")
	}
}

// disconnect closes the session's connection. The session cannot reconnect until p.Heal.
func disconnect(t testing.TB, p *faultproxy.Proxy, s *session) {
	t.Helper()
	p.Refuse()
	p.Reset()
	eventually(t, "the connection is down", func() bool { return !s.Connected() })
}

func mustConn(t testing.TB, s *session) *conn.Conn {
	t.Helper()
	c, err := s.Conn(within(t, time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// awaitWatches waits until the server has answered n requests that list or watch a node.
func awaitWatches(t testing.TB, p *tap, s *session, n int) {
	t.Helper()
	eventually(t, "the nodes are watched", func() bool { return p.count(opGetChildren2) >= n })
	mustRenew(t, s) // replies keep their order
}

type noLog struct{}

func (noLog) Printf(string, ...any) {}

// operator returns a connection for the test itself. It does not use the driver.
func operator(t testing.TB, addrs ...string) *zk.Conn {
	t.Helper()
	c, _, err := zk.Connect(addrs, longTTL, zk.WithLogger(noLog{}), zk.WithLogInfo(false))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// children returns the names of all nodes in a lock's directory, except the twins of nodes that are there.
func children(t testing.TB, c *zk.Conn, s *session, name string) []string {
	t.Helper()
	dir := s.tree.lock(name)
	if _, err := c.Sync(dir); err != nil {
		t.Fatal(err)
	}
	names, _, err := c.Children(dir)
	if err != nil && !errors.Is(err, zk.ErrNoNode) {
		t.Fatal(err)
	}
	for _, n := range parseNodes(names) {
		names = slices.DeleteFunc(names, func(name string) bool { return name == n.twin && !n.loneTwin() })
	}
	slices.Sort(names)
	return names
}

// deleteNodes deletes the node of l and its twin, as an operator would.
func deleteNodes(t testing.TB, c *zk.Conn, l *lock) {
	t.Helper()
	for _, path := range l.paths() {
		expect.NoError(t, c.Delete(path, -1))
	}
}

func mustBeEmpty(t testing.TB, c *zk.Conn, s *session, name string) {
	t.Helper()
	if left := children(t, c, s, name); len(left) > 0 {
		t.Fatalf("the queue of %q still has nodes: %q", name, left)
	}
}

// expire ends a session at the server, as if the session had timed out. To do so, it
// resumes the session on another connection and ends it there. The driver may resume the
// session again in between, so expire may need several attempts.
func expire(t testing.TB, s *session, addr string) {
	t.Helper()
	e := newTestBackend(t, nil, addr).ensemble
	eventually(t, "the server confirms the end of the session", func() bool { return e.Expire(soon(t), s.Session) == nil })
}

var eventually = expect.Within(45*time.Second, 5*time.Millisecond)

// sharedServer returns the server that most tests use. It keeps empty containers, so that a directory
// does not vanish in the middle of a test.
func sharedServer(t testing.TB) *testbed.Cluster {
	t.Helper()
	return testbed.ZooKeeper(t, 1, testbed.ContainerCheck(time.Hour), grantsLongTTL)
}

var grantsLongTTL = testbed.ZooKeeperConfig(fmt.Sprint("maxSessionTimeout=", longTTL.Milliseconds()))

// single returns the address of the shared server.
func single(t testing.TB) string { t.Helper(); return sharedServer(t).Addrs()[0] }

// proxied returns a fault proxy for the shared server, and the address of the server itself.
func proxied(t testing.TB) (*faultproxy.Proxy, string) {
	t.Helper()
	s := sharedServer(t).Servers()[0]
	return s.Proxy(t), s.Addr()
}

// mentions reports whether the text of err contains all parts.
func mentions(err error, parts ...string) bool {
	return err != nil && !slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(err.Error(), p) })
}

// want returns nil if err matches target, and an error otherwise.
func want(what string, err, target error) error {
	if errors.Is(err, target) {
		return nil
	}
	return fmt.Errorf("%s: %w, want %w", what, err, target)
}

// A tap intercepts the packets that a driver sends.
type tap struct {
	mu     sync.Mutex
	before func(op int32, packet []byte) error // called before each packet; after an error the tap closes the connection
	hello  func(response []byte)               // may change the connect response
	sent   map[int32]int                       // number of packets, by operation
}

func (p *tap) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &tapped{Conn: c, tap: p}, nil
}

// count returns how many packets of an operation the driver has sent.
func (p *tap) count(op int32) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.sent[op]
}

// on sets a function that the tap calls before each packet.
func (p *tap) on(f func(op int32, packet []byte) error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.before = f
}

// onHello sets a function that the tap calls with each connect response.
func (p *tap) onHello(f func(response []byte)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hello = f
}

// once sets a function that the tap calls before the next packet of the operation op.
func (p *tap) once(op int32, f func() error) {
	var done atomic.Bool
	p.on(func(o int32, _ []byte) error {
		if o == op && done.CompareAndSwap(false, true) {
			return f()
		}
		return nil
	})
}

// opOf returns the operation of a request. A transaction that only deletes one contender counts as opDelete,
// even if it checks a node first.
func opOf(packet []byte) int32 {
	field := func(offset int) int32 { return int32(binary.BigEndian.Uint32(packet[offset:])) }
	if field(8) != opMulti {
		return field(8)
	}
	const header = 9
	at, contenders := 12, 0
	for ; field(at) == opDelete || field(at) == opCheck; at += header + 4 + int(field(at+header)) + 4 { // with a path and a version
		if path := packet[at+header+4:][:field(at+header)]; field(at) == opDelete && !strings.Contains(string(path), "/"+twinPrefix) {
			contenders++
		}
	}
	if contenders == 1 && len(packet) == at+header {
		return opDelete
	}
	return opMulti
}

type tapped struct {
	net.Conn
	tap      *tap
	greeted  bool // the connect request has been sent
	answered bool // the connect response has been received
}

func (c *tapped) Write(p []byte) (int, error) {
	if !c.greeted {
		c.greeted = true
		return c.Conn.Write(p)
	}
	op := opOf(p)
	c.tap.mu.Lock()
	before := c.tap.before
	if c.tap.sent == nil {
		c.tap.sent = make(map[int32]int)
	}
	c.tap.sent[op]++
	c.tap.mu.Unlock()
	if before != nil {
		if err := before(op, p); err != nil {
			c.Close()
			return 0, err
		}
	}
	return c.Conn.Write(p)
}

func (c *tapped) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if !c.answered && n > 16 {
		c.answered = true
		c.tap.mu.Lock()
		hello := c.tap.hello
		c.tap.mu.Unlock()
		if hello != nil {
			hello(p[:n])
		}
	}
	return n, err
}

var errCut = errors.New("cut by the test")

func newClient(t testing.TB, b *backend, ttl time.Duration) *distlock.Client {
	t.Helper()
	c, err := distlock.New(b, distlock.WithTTL(ttl))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func forbidList(t *testing.T, c *zk.Conn, dir string) {
	t.Helper()
	if _, err := c.SetACL(dir, zk.WorldACL(zk.PermAll&^zk.PermRead), -1); err != nil {
		t.Fatal(err)
	}
}

// awaitOwnWatches waits until s has asked for the watches of its new locks.
func awaitOwnWatches(t *testing.T, s *session) {
	t.Helper()
	eventually(t, "the nodes are watched", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return len(s.granted)+len(s.grantedBefore) == 0
	})
	mustRenew(t, s)
}

// postponeOwnWatches keeps s from watching the nodes of its locks until the test calls s.watchNodes. Otherwise
// the requests of s would depend on how long the test holds a lock. Call it before the first lock.
func postponeOwnWatches(s *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.granted = []string{"no node"} // watchLater starts its timer only if this is empty
}
