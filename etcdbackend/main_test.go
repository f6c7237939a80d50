package etcdbackend

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/expect"
)

func TestMain(m *testing.M) {
	backendtest.Main(m, func(addrs []string, prefix string, opts ...distlock.Option) (*distlock.Client, error) {
		cli, err := clientv3.New(clientv3.Config{Endpoints: addrs, Logger: zap.NewNop()})
		if err != nil {
			return nil, err
		}
		return New(cli, &Options{Prefix: prefix}, opts...)
	})
}

const (
	long  = 120 * time.Second // a TTL that does not expire during a test
	short = 2 * time.Second
	soon  = 30 * time.Second // timeout for steps that take milliseconds; much shorter than long

	firstTimeout = 500 * time.Millisecond // after which a request is sent again
)

// A tap intercepts the requests of a client. It counts them, and can lose or delay them.
type tap struct {
	mu   sync.Mutex
	hook func(method string, req any) fault // chooses the fault of each unary request
	n    map[string]int                     // number of requests by method
	late sync.WaitGroup                     // for requests with the fault lateRequest
	mute atomic.Value                       // the silence of Watch streams that are opened from now on
}

// A silence says which messages of the server a Watch stream loses.
type silence string

const (
	noEvents  silence = "no events"  // watches are confirmed, but report nothing
	noReplies silence = "no replies" // watches are not even confirmed
)

type fault struct {
	kind faultKind
	wait <-chan struct{} // for lateRequest: the request is sent when wait is closed
	done chan struct{}   // for lateRequest: closed when the server has answered

	between func() // for slowRequest and slowReply, and optional for loseReply

	err error // the error that the caller gets; nil means errLost
}

// errLost leaves the outcome of a request open. The driver returns this error to its
// caller. After the code Unavailable, it would repeat the request instead.
var errLost = status.Error(codes.Unknown, "lost by the test")

type faultKind int

const (
	pass        faultKind = iota
	loseRequest           // the request is not sent, and the caller gets err
	loseReply             // the server applies the request, but the caller gets err
	lateRequest           // the caller gets err at once, and the request is sent later
	slowRequest           // between is called before the request is sent
	slowReply             // between is called after the server has answered, before the caller gets the reply
)

func (tp *tap) set(hook func(method string, req any) fault) {
	tp.mu.Lock()
	defer tp.mu.Unlock()
	tp.hook = hook
}

// onNext applies f to the next request that matches.
func (tp *tap) onNext(matches func(method string, req any) bool, f fault) {
	tp.set(func(method string, req any) fault {
		if !matches(method, req) {
			return fault{}
		}
		tp.hook = nil
		return f
	})
}

// once applies f to the next request of method.
func (tp *tap) once(method string, f fault) {
	tp.onNext(func(m string, _ any) bool { return m == method }, f)
}

func (tp *tap) reset() {
	tp.mu.Lock()
	defer tp.mu.Unlock()
	tp.n = map[string]int{}
}

func (tp *tap) counts() map[string]int {
	tp.mu.Lock()
	defer tp.mu.Unlock()
	return maps.Clone(tp.n)
}

func (tp *tap) count(method string) {
	tp.mu.Lock()
	defer tp.mu.Unlock()
	if tp.n == nil {
		tp.n = map[string]int{}
	}
	tp.n[method]++
}

func (tp *tap) unary(ctx context.Context, full string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	method := full[strings.LastIndexByte(full, '/')+1:]
	tp.count(method)
	tp.mu.Lock()
	var f fault
	if tp.hook != nil {
		f = tp.hook(method, req)
	}
	tp.mu.Unlock()
	lost := func() error {
		err := cmp.Or(f.err, errLost)
		for _, o := range opts { // gRPC does the same at the end of a request
			if o, ok := o.(grpc.OnFinishCallOption); ok {
				o.OnFinish(err)
			}
		}
		return err
	}
	switch f.kind {
	case loseRequest:
		return lost()
	case loseReply:
		if err := invoke(ctx, full, req, reply, cc, opts...); err != nil {
			return err
		}
		if f.between != nil {
			f.between()
		}
		return lost()
	case slowRequest:
		f.between()
	case slowReply:
		err := invoke(ctx, full, req, reply, cc, opts...)
		f.between()
		return err
	case lateRequest:
		tp.late.Go(func() {
			<-f.wait
			defer close(f.done)
			_ = invoke(context.WithoutCancel(ctx), full, req, &etcdserverpb.TxnResponse{}, cc)
		})
		return lost()
	}
	return invoke(ctx, full, req, reply, cc, opts...)
}

func (tp *tap) stream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, full string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	method := full[strings.LastIndexByte(full, '/')+1:]
	tp.count(method)
	st, err := open(ctx, desc, cc, full, opts...)
	mute, _ := tp.mute.Load().(silence)
	if method != "Watch" {
		mute = ""
	}
	return tappedStream{st, tp, mute}, err
}

type tappedStream struct {
	grpc.ClientStream
	tp   *tap
	mute silence
}

func (s tappedStream) RecvMsg(m any) error {
	for {
		err := s.ClientStream.RecvMsg(m)
		if r, ok := m.(*etcdserverpb.WatchResponse); s.mute == "" || err != nil || !ok || r.Created && s.mute == noEvents {
			return err
		}
	}
}

func (s tappedStream) SendMsg(m any) error {
	name := fmt.Sprintf("%T", m)
	s.tp.count("send " + name[strings.LastIndexByte(name, '.')+1:])
	return s.ClientStream.SendMsg(m)
}

// connect returns a client for addrs, and closes it when the test ends.
func connect(t testing.TB, addrs []string, tp *tap, change ...func(*clientv3.Config)) *clientv3.Client {
	t.Helper()
	cfg := clientv3.Config{Endpoints: addrs, Logger: zap.NewNop()}
	if tp != nil {
		cfg.DialOptions = []grpc.DialOption{grpc.WithChainUnaryInterceptor(tp.unary), grpc.WithChainStreamInterceptor(tp.stream)}
	}
	for _, f := range change {
		f(&cfg)
	}
	cli, err := clientv3.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if tp != nil {
			tp.late.Wait()
		}
		_ = cli.Close()
	})
	return cli
}

// A rig is a backend with one session.
type rig struct {
	*backend
	*session
	driver.Expiry // what OpenSession returned
	t             testing.TB
	tap           *tap
	cli           *clientv3.Client
}

// newRig returns a rig on the shared server, with a unique prefix.
func newRig(t testing.TB) *rig {
	t.Helper()
	return newRigOn(t, testbed.Etcd(t, 1).Addrs(), "test-"+rand.Text()+"/")
}

func newRigOn(t testing.TB, addrs []string, prefix string, change ...func(*clientv3.Config)) *rig {
	t.Helper()
	r := newDriver(t, addrs, prefix, change...)
	r.open(long)
	return r
}

// newDriver returns a rig without a session. With one address, its requests do not time out, so a stall of the
// machine adds no copies to those that a test counts or spoils. With several, an election can lose requests.
func newDriver(t testing.TB, addrs []string, prefix string, change ...func(*clientv3.Config)) *rig {
	t.Helper()
	tp := &tap{}
	r := &rig{t: t, tap: tp, cli: connect(t, addrs, tp, change...)}
	b, err := newBackend(r.cli, &Options{Prefix: prefix})
	if err != nil {
		t.Fatal(err)
	}
	r.backend = b
	if len(addrs) == 1 {
		b.conn.MinTimeout = time.Hour
	}
	t.Cleanup(func() {
		if r.session != nil && r.ctx.Err() == nil {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), soon)
			defer cancel()
			_ = r.End(ctx)
		}
		_ = b.Close(t.Context())
	})
	return r
}

// open opens a session for r, as distlock does before the first lock.
func (r *rig) open(ttl time.Duration) {
	r.t.Helper()
	s, e, err := r.OpenSession(bounded(r.t), ttl)
	if err != nil {
		r.t.Fatal(err)
	}
	r.session, r.Expiry = s.(*session), e
}

// peer returns another rig with the same prefix, but a separate connection and session.
func (r *rig) peer() *rig {
	r.t.Helper()
	p := newRigOn(r.t, r.cli.Endpoints(), r.prefix)
	p.conn.PollInterval, p.conn.MinTimeout = r.conn.PollInterval, r.conn.MinTimeout
	return p
}

// proxied returns a rig that connects through a proxy, and a peer that does not.
func proxied(t *testing.T) (*rig, *rig, *faultproxy.Proxy) {
	t.Helper()
	p := newRig(t)
	px := proxy(t, p.cli.Endpoints()[0])
	return newRigOn(t, []string{px.Addr()}, p.prefix), p, px
}

// bounded returns a context that ends after soon.
func bounded(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	t.Cleanup(cancel)
	return ctx
}

// lock returns a new attempt on r's session. The test fails if the lock is lost.
func (r *rig) lock(name string) *lock {
	return r.lockLost(name, func(err error) { r.t.Errorf("lock %q was lost: %v", name, err) })
}

// lockLost is like lock, but calls lost if the lock is lost.
func (r *rig) lockLost(name string, lost func(error)) *lock {
	return r.NewLock(driver.Request{
		Name: name, Owner: rand.Text()[:22], TTL: long, Metadata: "test", Session: r.session, Lost: lost,
	}).(*lock)
}

// take acquires a lock.
func (r *rig) take(name string) *lock {
	r.t.Helper()
	l := r.lock(name)
	acquire(r.t, l)
	return l
}

func acquire(t testing.TB, l *lock) uint64 {
	t.Helper()
	number, err := l.Acquire(bounded(t))
	if err != nil {
		t.Fatal(err)
	}
	return number
}

// refused checks that Acquire fails because another owner holds the lock.
func (r *rig) refused(name string) {
	r.t.Helper()
	_, err := r.lock(name).Acquire(bounded(r.t))
	wantErr(r.t, "Acquire", err, driver.ErrHeld)
}

func release(t testing.TB, l *lock) {
	t.Helper()
	if err := l.Release(bounded(t)); err != nil {
		t.Fatal(err)
	}
}

// A waiter is a lock that is or was in the queue. result receives the result of Wait.
type waiter struct {
	*lock
	t      testing.TB
	cancel context.CancelFunc
	result chan result
}

type result struct {
	number uint64
	err    error
}

// enqueue puts l into the queue, and then calls Wait in the background.
func enqueue(t testing.TB, l *lock) waiter {
	t.Helper()
	number, granted, err := l.Enqueue(bounded(t))
	if err != nil {
		t.Fatal(err)
	}
	if granted {
		w := waiter{l, t, func() {}, make(chan result, 1)}
		w.result <- result{number, nil}
		return w
	}
	return wait(t, l)
}

// wait calls l.Wait in the background.
func wait(t testing.TB, l *lock) waiter {
	ctx, cancel := context.WithCancel(t.Context())
	w := waiter{l, t, cancel, make(chan result, 1)}
	done := make(chan struct{})
	go func() {
		defer close(done)
		number, err := l.Wait(ctx)
		w.result <- result{number, err}
	}()
	t.Cleanup(func() { cancel(); <-done })
	return w
}

// queue enqueues a new lock.
func (r *rig) queue(name string) waiter {
	r.t.Helper()
	return enqueue(r.t, r.lock(name))
}

// watch enqueues a new lock behind a holder. It returns when the waiter has started its watch, and then read the queue.
func (r *rig) watch(name string) waiter {
	r.t.Helper()
	l, read := r.lock(name), make(chan struct{})
	expect.NoError(r.t, tryOnce(r.t, l, true))
	r.tap.once("Txn", fault{kind: slowReply, between: func() { close(read) }})
	w := wait(r.t, l)
	select {
	case <-read:
	case <-bounded(r.t).Done():
		r.t.Fatal("the waiter has not read the queue")
	}
	return w
}

// leave makes w leave the queue, as distlock does when the caller's context ends.
func (w waiter) leave() {
	w.t.Helper()
	w.cancel()
	if r := <-w.result; r.err == nil {
		w.t.Error("the waiter got a lock that is held")
	}
	release(w.t, w.lock)
}

// granted waits until w gets the lock, and returns its number.
func granted(t testing.TB, w waiter, within time.Duration) uint64 {
	t.Helper()
	select {
	case r := <-w.result:
		if r.err != nil {
			t.Fatalf("Wait: %v", r.err)
		}
		return r.number
	case <-time.After(within):
		t.Fatalf("the waiter did not get the lock within %v", within)
	}
	panic("unreachable")
}

// ended checks that w.Wait returns the error want.
func ended(t testing.TB, w waiter, within time.Duration, want error) {
	t.Helper()
	select {
	case r := <-w.result:
		wantErr(t, "Wait", r.err, want)
	case <-time.After(within):
		t.Fatalf("Wait has not returned after %v", within)
	}
}

// waiting checks for a short time that w does not get the lock.
func waiting(t testing.TB, w waiter) {
	t.Helper()
	select {
	case r := <-w.result:
		if r.err == nil {
			t.Fatal("two holders at once: the waiter got a lock that is held")
		}
		t.Fatalf("Wait returned too early: %v", r.err)
	case <-time.After(150 * time.Millisecond):
	}
}

// entries returns all keys in the queue of name.
func (r *rig) entries(name string) []string {
	r.t.Helper()
	resp, err := r.cli.Get(bounded(r.t), r.dir(name), clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		r.t.Fatal(err)
	}
	keys := []string{}
	for _, kv := range resp.Kvs {
		keys = append(keys, string(kv.Key))
	}
	return keys
}

func (r *rig) remove(key string) {
	r.t.Helper()
	resp, err := r.cli.Delete(bounded(r.t), key)
	if err != nil || resp.Deleted != 1 {
		r.t.Fatalf("deleting %s: %v, %v", key, resp, err)
	}
}

func (r *rig) revoke() {
	r.t.Helper()
	if _, err := r.cli.Revoke(bounded(r.t), r.leaseID()); err != nil {
		r.t.Fatal(err)
	}
}

// withoutPolls makes watches the only way in which the waiters of r and its later peers learn of a release.
func (r *rig) withoutPolls() *rig {
	r.conn.PollInterval = time.Hour
	return r
}

// withTimeouts makes r and its later peers repeat unanswered requests and search for other routes, as a program does.
func (r *rig) withTimeouts() *rig {
	r.conn.MinTimeout = firstTimeout
	return r
}

func eventually(t testing.TB, within time.Duration, what string, ok func() bool) {
	t.Helper()
	expect.Within(within, 10*time.Millisecond)(t, what, ok)
}

func wantErr(t testing.TB, what string, err, want error) {
	t.Helper()
	if err == nil && errors.Is(want, driver.ErrHeld) {
		t.Fatalf("%s: two holders at once", what)
	}
	if !errors.Is(err, want) {
		t.Fatalf("%s: %v, want %v", what, err, want)
	}
}

func wantPermanent(t testing.TB, what string, err error) {
	t.Helper()
	if _, ok := errors.AsType[*driver.PermanentError](err); !ok {
		t.Errorf("%s: %v (%T), want a permanent error", what, err, err)
	}
}

func goroutines() int {
	runtime.Gosched()
	return runtime.NumGoroutine()
}

func (r *rig) leaseID() clientv3.LeaseID { return r.lease.Load().id }
