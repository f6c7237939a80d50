package redisbackend

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/exclusion"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

// The reply to the acquire is lost, and go-redis repeats the request. The server must grant
// the lock again, since the owner is the same.
func TestAcquireReplyLostWithRetries(t *testing.T) {
	srv := testbed.Redis(t)
	proxy := srv.Proxy(t)
	n := open(t, proxy.Addr(), nil)
	n.acquire(request("warm up"))
	req := request("n")
	before := time.Now()
	proxy.FailReplies(1)
	g := n.acquire(req)
	left := n.pttl(n.layout.Lock("n"))
	if time.Until(before.Add(ttl)) > left+time.Millisecond {
		t.Errorf("the server keeps the lock for only %v", left)
	}
	if err := g.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	if !n.exists(n.layout.Dead("n", req.Owner)) {
		t.Error("the release left no tombstone, so a late request could acquire the lock")
	}
}

// The server loses the lock, and then cannot be reached for a while. The first release is
// never sent, so it cannot have removed the lock. The second one must report the loss.
func TestLossIsReportedAfterUnsentRelease(t *testing.T) {
	srv := testbed.Redis(t)
	proxy := srv.Proxy(t)
	n := open(t, proxy.Addr(), nil)
	g := n.acquire(request("n"))
	if err := n.raw.Del(t.Context(), n.layout.Lock("n")).Err(); err != nil {
		t.Fatal(err)
	}
	proxy.Refuse()
	proxy.Reset()
	if err := g.Release(t.Context()); err == nil || errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("release without a server: %v", err)
	}
	proxy.Heal()
	if err := g.Release(t.Context()); err != driver.ErrNotHeld {
		t.Errorf("release of a lost lock: %v, want ErrNotHeld", err)
	}
}

// Without retries in go-redis, Acquire returns an error although the server has granted the
// lock. The owner can then call Acquire again, or Release.
func TestAcquireReplyLost(t *testing.T) {
	srv := testbed.Redis(t)
	proxy := srv.Proxy(t)
	n := open(t, proxy.Addr(), nil, noRetries)
	ctx := t.Context()
	n.acquire(request("warm up"))
	for _, again := range []bool{true, false} {
		l := n.lock(request(fmt.Sprint("again=", again)))
		proxy.FailReplies(1)
		_, err := l.Acquire(ctx)
		wantTransient(t, err)
		if again {
			n.acquireLock(l)
		}
		if err := l.Release(ctx); err != nil {
			t.Fatal(err)
		}
		if !n.exists(n.layout.Dead(l.Name, l.Owner)) {
			t.Error("the release left no tombstone, so a late request could acquire the lock")
		}
		n.acquire(request(l.Name)) // free at once
	}
}

// go-redis repeats a request whose reply was lost. Here the first two replies are lost. Both
// say that the lock is held. The second request leaves a tombstone. Then the lock is released,
// and the third request finds the tombstone. The waiter must still get the lock.
func TestWaiterGetsLockAfterLostReplies(t *testing.T) {
	srv := testbed.Redis(t)
	proxy := srv.Proxy(t)
	o := &Options{Prefix: "t-" + rand.Text()}
	connect := func(addr string) *distlock.Client {
		c := redis.NewClient(&redis.Options{Addr: addr})
		var open []*redis.Conn // connect now, so that FailReplies drops no reply to a handshake
		for range 4 {
			open = append(open, c.Conn())
			if err := open[len(open)-1].Ping(t.Context()).Err(); err != nil {
				t.Fatal(err)
			}
		}
		for _, conn := range open {
			_ = conn.Close()
		}
		return newClient(t, c, o, distlock.WithTTL(2*maxWait)) // an orphan would outlast the wait
	}
	holder, waiter := connect(srv.Addr()), connect(proxy.Addr())
	_ = mustLock(t, waiter, "warm up").Unlock()
	held := mustLock(t, holder, "n")
	proxy.FailReplies(2)
	released := make(chan struct{})
	go func() {
		defer close(released)
		for proxy.Stats().Lost < 2 && t.Context().Err() == nil {
			time.Sleep(time.Millisecond)
		}
		_ = held.Unlock()
	}()
	_ = mustLock(t, waiter, "n").Unlock()
	<-released
}

// The server refuses the first release, so it has not removed the lock. Then the lock is lost
// for another reason, and the second release must report the loss.
func TestLossIsReportedAfterRefusedRelease(t *testing.T) {
	srv := testbed.Redis(t, testbed.Own())
	n := open(t, srv.Addr(), nil, noRetries)
	g := n.acquire(request("n"))
	if err := n.raw.Do(t.Context(), "REPLICAOF", "127.0.0.1", "1").Err(); err != nil {
		t.Fatal(err)
	}
	err := g.Release(t.Context())
	wantTransient(t, err)
	t.Log(err)
	if err := n.raw.Do(t.Context(), "REPLICAOF", "NO", "ONE").Err(); err != nil {
		t.Fatal(err)
	}
	n.raw.Del(t.Context(), n.layout.Lock("n")) // like a failover that loses the lock
	n.acquire(request("n"))
	if err := g.Release(t.Context()); err != driver.ErrNotHeld {
		t.Errorf("release of another owner's lock: %v, want ErrNotHeld", err)
	}
}

// After a lost reply, a release also writes a tombstone. A server that is out of memory must
// still allow the release.
func TestReleaseWhenServerIsOutOfMemory(t *testing.T) {
	srv := testbed.Redis(t, testbed.Own())
	n := open(t, srv.Addr(), nil, noRetries)
	g := n.acquire(request("n"))
	g.late = true // as after a lost reply
	if err := n.raw.ConfigSet(t.Context(), "maxmemory", "1").Err(); err != nil {
		t.Fatal(err)
	}
	if err := g.Release(t.Context()); err != nil {
		t.Errorf("release: %v", err)
	}
}

// While the server is silent, each method returns soon after its context is done, with an
// error that names the server. Later the server receives the late requests. They must not
// acquire the lock.
func TestSilentServer(t *testing.T) {
	for _, enabled := range []bool{false, true} {
		t.Run(fmt.Sprintf("ContextTimeoutEnabled=%t", enabled), func(t *testing.T) { testSilentServer(t, enabled) })
	}
}

func testSilentServer(t *testing.T, enabled bool) {
	proxy := testbed.Redis(t).Proxy(t)
	n := open(t, proxy.Addr(), nil, noRetries, func(o *redis.Options) { o.ReadTimeout, o.ContextTimeoutEnabled = time.Hour, enabled })
	g := n.acquire(request("held"))
	expect.NoError(t, g.Renew(t.Context()))

	proxy.Cut()
	defer time.AfterFunc(maxWait, proxy.Heal).Stop() // a call that ignores its context then succeeds
	within := func(what string, call func(ctx context.Context) error) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		err := call(ctx)
		wantTransient(t, err)
		if !strings.Contains(fmt.Sprint(err), proxy.Addr()) {
			t.Errorf("%s: %v, want the server's address in it", what, err)
		}
	}
	l := n.lock(request("n"))
	within("Acquire", func(ctx context.Context) error { _, err := l.Acquire(ctx); return err })
	within("Renew", func(ctx context.Context) error { err := g.Renew(ctx); return err })
	within("Release", g.Release)
	within("Release after Acquire", l.Release)
	if enabled { // Check calls go-redis directly, which otherwise waits for its ReadTimeout
		within("Check", n.Check)
	}
	within("Subscribe", func(ctx context.Context) error { _, _, err := n.Subscribe(ctx, "n"); return err })
	proxy.Heal()                                                                         // delivers the buffered requests
	if err := l.Release(t.Context()); err != nil && !errors.Is(err, driver.ErrNotHeld) { // the earlier calls may not have been sent
		t.Errorf("Release after Acquire: %v", err)
	}
	n.acquire(request("n"))
	if err := g.Release(t.Context()); err != nil {
		t.Errorf("the second Release, after the first one got no reply: %v", err)
	}
}

func TestNoServer(t *testing.T) {
	// No server listens on port 1, and the system does not assign this port to other tests.
	n := open(t, "127.0.0.1:1", nil, noRetries)
	err := n.check()
	wantTransient(t, err)
	_, err = n.lock(request("n")).Acquire(t.Context())
	wantTransient(t, err)
}

func TestRedisClientClosed(t *testing.T) {
	c := redis.NewClient(&redis.Options{Addr: testbed.Redis(t).Addr()})
	d, err := newBackend(c, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close(t.Context())
	c.Close()
	_, err = d.NewLock(request("n")).Acquire(t.Context())
	wantPermanent(t, err)
}

// go-redis may send a request after its caller has given up, for instance once it has a connection.
func TestWithdrawnCallsDoNothing(t *testing.T) {
	n := open(t, testbed.Redis(t).Addr(), nil)
	n.acquireAndRelease("warm up")
	held := n.acquire(request("held"))
	stuck := make(chan redis.Cmder)
	slow := open(t, n.String(), &n.opt)
	slow.conn.Client.AddHook(hook(func(cmd redis.Cmder) {
		stuck <- cmd
		<-t.Context().Done()
	}))
	acquire := func(ctx context.Context) error { _, err := slow.lock(request("free")).Acquire(ctx); return err }
	for _, call := range []func(context.Context) error{acquire, slow.lock(held.Request).Release} {
		ctx, giveUp := context.WithCancel(t.Context())
		gaveUp := make(chan error)
		go func() { gaveUp <- call(ctx) }()
		cmd := <-stuck
		giveUp()
		wantTransient(t, <-gaveUp)
		if err := n.raw.Do(t.Context(), cmd.Args()...).Err(); err != nil {
			t.Fatal(err)
		}
	}
	if n.exists(n.layout.Lock("free")) {
		t.Error("the lock was acquired")
	}
	if err := held.Release(t.Context()); err != nil {
		t.Errorf("second release: %v", err)
	}
}

// A hook may log a command after its caller has given up. The race detector checks this test.
func TestHookReadsCommand(t *testing.T) {
	n := open(t, testbed.Redis(t).Addr(), nil)
	n.acquire(request("warm up"))
	ctx, giveUp := context.WithCancel(t.Context())
	gaveUp := make(chan struct{})
	n.conn.Client.AddHook(hook(func(cmd redis.Cmder) {
		giveUp()
		for done := false; !done; {
			_ = cmd.String()
			select {
			case <-gaveUp:
				done = true
			default:
			}
		}
	}))
	_, err := n.lock(request("n")).Acquire(ctx)
	close(gaveUp)
	wantTransient(t, err)
}

// hook returns a hook that calls visit before each command outside a pipeline.
func hook(visit func(redis.Cmder)) redis.Hook {
	return redistest.Hook{Command: redistest.BeforeEach(visit).Command}
}

// Several clients compete for a lock. Their connections break, and requests and replies get
// lost or arrive late. There must never be two holders, numbers must grow from holder to
// holder, and the lock must be free at the end.
func TestRandomFaults(t *testing.T) {
	tier.Slow(t)
	dice := expect.NewDice(t)
	srv, o := testbed.Redis(t), &Options{Prefix: "t-" + rand.Text()}
	end := time.Now().Add(4 * time.Second)
	var grants, failures atomic.Int64
	var holders exclusion.Holders
	var tokens exclusion.Tokens
	release := func(l *lock, granted bool) {
		for {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			err := l.Release(ctx)
			cancel()
			switch {
			case errors.Is(err, driver.ErrNotHeld) && granted:
				t.Error("a held lock was gone")
				return
			case err == nil, errors.Is(err, driver.ErrNotHeld):
				return
			}
		}
	}
	contend := func(n *node) {
		for time.Now().Before(end) {
			l := n.lock(request("a"))
			ctx, cancel := context.WithCancel(t.Context())
			timer := time.AfterFunc(dice.Duration(200*time.Millisecond), cancel)
			number, err := l.Acquire(ctx)
			timer.Stop()
			cancel()
			switch {
			case err == nil:
				if err := errors.Join(holders.Enter(), tokens.Next(distlock.Token(number))); err != nil {
					t.Error(err)
				}
				grants.Add(1)
				time.Sleep(dice.Duration(300 * time.Microsecond))
				holders.Leave()
				release(l, true)
			case !errors.Is(err, driver.ErrHeld):
				failures.Add(1)
				release(l, false)
			}
		}
	}
	var wg sync.WaitGroup
	for i := range 4 { // two of the clients can send directly
		proxy := srv.Proxy(t)
		n := open(t, proxy.Addr(), o, func(o *redis.Options) {
			o.ReadTimeout, o.ContextTimeoutEnabled = 100*time.Millisecond, i%2 == 0
		})
		for range 2 {
			wg.Go(func() { contend(n) })
		}
		wg.Go(func() {
			faults := []func(){
				proxy.Cut, proxy.CutReplies, proxy.CutRequests, proxy.Reset,
				func() { proxy.SwallowReplies(1) }, func() { proxy.FailReplies(1) },
				func() { proxy.Delay(dice.Duration(50 * time.Millisecond)) },
			}
			for time.Now().Before(end) {
				faults[dice.IntN(len(faults))]()
				time.Sleep(dice.Duration(150 * time.Millisecond))
				proxy.Heal()
				proxy.Delay(0)
				time.Sleep(dice.Duration(50 * time.Millisecond))
			}
		})
	}
	wg.Wait()
	t.Logf("%d grants, %d failures", grants.Load(), failures.Load())
	if grants.Load() == 0 || failures.Load() == 0 {
		t.Errorf("%d grants and %d failures, want some of both", grants.Load(), failures.Load())
	}
	open(t, srv.Addr(), o).acquire(request("a"))
}

func TestServersRefuseConnections(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	backendtest.RunOutages(t, []*testbed.Server{testbed.Redis(t)}, func(t *testing.T, addrs []string, prefix string, opts ...distlock.Option) (*distlock.Client, error) {
		c := redis.NewClient(&redis.Options{Addr: addrs[0]})
		t.Cleanup(func() { _ = c.Close() })
		return New(c, &Options{Prefix: prefix}, opts...)
	})
}
