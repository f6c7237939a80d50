package redisbackend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

// neverRenewed is so long that no lock is renewed or expires during a test.
var neverRenewed = distlock.WithTTL(time.Hour)

// newClient returns a Client on c. Both close at the end of the test. Unless it gets options, it has no quarantine.
func newClient(t testing.TB, c redis.UniversalClient, o *Options, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	t.Cleanup(func() { _ = c.Close() })
	opts = append([]distlock.Option{distlock.WithReleaseTimeout(maxWait)}, opts...)
	l, err := New(c, cmp.Or(o, &Options{NoQuarantine: true}), opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() }) // its server may be gone
	return l
}

func mustLock(t testing.TB, l *distlock.Client, name string, opts ...distlock.LockOption) *distlock.Lock {
	t.Helper()
	lock, err := l.Lock(t.Context(), name, append(opts, distlock.WithWait(maxWait))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = lock.Unlock() })
	return lock
}

func wantRevoked(t testing.TB, lock *distlock.Lock) {
	t.Helper()
	eventually(t, "the holder of "+lock.Name()+" learns of the loss", func() bool { return lock.Err() != nil })
	if lost, ok := errors.AsType[*distlock.LostError](lock.Err()); !ok || lost.Reason != distlock.ReasonRevoked {
		t.Errorf("the lock ended with %v, want ReasonRevoked", lock.Err())
	}
}

// An alias is like a DNS name: new connections go to the address that it has now.
type alias struct{ atomic.Pointer[string] }

func (a *alias) set(addr string) { a.Store(&addr) }

func (a *alias) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, *a.Load())
}

func (a *alias) client() *redis.Client {
	return redis.NewClient(&redis.Options{Dialer: a.dial, ContextTimeoutEnabled: true})
}

// After SENTINEL FAILOVER the old primary goes on confirming writes, which are then lost. The
// client makes no call until it has learnt of the loss.
func TestPlannedSentinelFailover(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	set := testbed.RedisSentinel(t, testbed.RedisArgs("--min-replicas-to-write", "1", "--min-replicas-max-lag", "600"))
	l := newClient(t, redis.NewFailoverClient(&redis.FailoverOptions{MasterName: set.MasterName(), SentinelAddrs: set.Addrs()}), nil, neverRenewed)
	kept, released := mustLock(t, l, "kept"), mustLock(t, l, "released")
	set.WaitReplicated(t)
	for _, s := range set.Servers() { // only the first call needs the setting
		(&site{Server: s, t: t}).do("CONFIG", "SET", "min-replicas-to-write", "0")
	}
	old := set.Primary(t)
	old.StopReplication(t)
	forgotten := mustLock(t, l, "forgotten")
	if err := released.Unlock(); err != nil {
		t.Fatal(err)
	}
	set.Failover(t)
	set.WaitPromotion(t, old)
	wantRevoked(t, forgotten)
	eventually(t, "the released lock is free again", func() bool {
		info, err := l.Inspect(t.Context(), "released")
		return err == nil && !info.Held
	})
	if err := kept.Renew(t.Context()); err != nil {
		t.Errorf("the replicated lock: %v", err)
	}
}

// For RouteByLatency and RouteRandomly, go-redis builds such a ClusterClient on the servers that the Sentinels name.
// The real one leaves goroutines behind, so only make test-deployments uses it.
func TestClusterClientWithoutCluster(t *testing.T) {
	plain := open(t, testbed.Redis(t).Addr(), nil)
	c := redis.NewClusterClient(&redis.ClusterOptions{RouteRandomly: true, ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
		return []redis.ClusterSlot{{End: 16383, Nodes: []redis.ClusterNode{{Addr: plain.String()}}}}, nil
	}})
	t.Cleanup(func() { _ = c.Close() })
	routed := (&cluster{t: t}).openWith(c, plain.opt.Prefix)
	if err := routed.check(); err != nil {
		t.Fatal(err)
	}
	for name, o := range map[string]*redis.ClusterOptions{
		"without ClusterSlots": {Addrs: []string{plain.String()}},
		"with half of the slots": {ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
			return []redis.ClusterSlot{{End: 8191, Nodes: []redis.ClusterNode{{Addr: plain.String()}}}}, nil
		}},
	} {
		if _, err := newClient(t, redis.NewClusterClient(o), nil).TryLock(t.Context(), "n"); err == nil {
			t.Errorf("a ClusterClient %s has got a lock", name)
		} else {
			wantPermanent(t, err)
		}
	}
	for name, n := range map[string]struct{ holder, waiter *node }{"to plain": {routed, plain}, "from plain": {plain, routed}} {
		held := n.holder.acquire(request(name))
		released, stop := n.waiter.mustSubscribe(name)
		defer stop()
		n.waiter.join(request(name), fresh)
		n.holder.release(held)
		wantNotification(t, released, name)
	}
}

// A call on any name makes the client reconnect.
func TestRestartIsNoticedAtReconnect(t *testing.T) {
	t.Parallel()
	srv := testbed.Redis(t, testbed.Own())
	l := newClient(t, redis.NewClient(&redis.Options{Addr: srv.Addr()}), nil, neverRenewed)
	renewed, fixed := mustLock(t, l, "renewed"), mustLock(t, l, "fixed", distlock.WithFixedLease(time.Hour))
	srv.Restart(t, false)
	later := mustLock(t, l, "later")
	wantRevoked(t, renewed)
	wantRevoked(t, fixed)
	if err := later.Renew(t.Context()); err != nil {
		t.Errorf("the lock from after the restart: %v", err)
	}
}

// The monitor stops with the last entry of the ledger. It must start again, and still know the server.
func TestMonitorResumesAfterIdleTime(t *testing.T) {
	t.Parallel()
	srv := testbed.Redis(t, testbed.Own())
	n := open(t, srv.Addr(), nil)
	if err := n.check(); err != nil {
		t.Fatal(err)
	}
	n.acquire(request("detached")).Detach()
	eventually(t, "the Client is idle", func() bool { return !n.ledger.inUse() })
	var lost atomic.Bool
	req := request("n")
	req.Lost = func(error) { lost.Store(true) }
	n.acquire(req)
	srv.Restart(t, false)
	eventually(t, "the holder learns of the restart", func() bool {
		n.conn.Client.Ping(t.Context())
		return lost.Load()
	})
}

func TestRepair(t *testing.T) {
	n := open(t, testbed.Redis(t).Addr(), nil)
	ctx := t.Context()
	var lost []string
	hold := func(name string) heldLock {
		req := request(name)
		req.Lost = func(error) { lost = append(lost, name) }
		return n.acquire(req)
	}
	hold("gone")
	n.raw.Del(ctx, n.layout.Lock("gone"))
	hold("renewal lost")
	n.raw.PExpire(ctx, n.layout.Lock("renewal lost"), ttl/3)
	old := hold("old")
	n.ledger.held[old.lock] = time.Since(origin) + ttl/3
	n.raw.PExpire(ctx, n.layout.Lock("old"), ttl/3)

	back, taken := hold("release lost"), hold("taken")
	value := n.value(back.Name).String()
	n.release(back)
	n.release(taken)
	n.set(n.layout.Lock(back.Name), value)
	rival := open(t, n.String(), &n.opt).acquire(request("taken"))

	left := n.join(request("taken"), fresh)
	n.release(left)
	waiter := n.join(request("taken"), fresh)
	n.raw.ZAdd(ctx, n.layout.Queue("taken"), redis.Z{Member: left.Owner})

	if err := n.repair(ctx, n.ledger.buckets()); err != nil {
		t.Fatal(err)
	}
	if fmt.Sprint(lost) != "[gone]" {
		t.Errorf("lost locks: %q", lost)
	}
	if left := n.pttl(n.layout.Lock("renewal lost")); left < ttl/2 {
		t.Errorf("the lock expires in %v, long before its holder expects it", left)
	}
	if left := n.pttl(n.layout.Lock("old")); left > ttl/2 {
		t.Errorf("the lease has grown to %v", left)
	}
	if n.exists(n.layout.Lock(back.Name)) {
		t.Error("the released lock is still there")
	}
	if err := n.renew(rival)[0]; err != nil {
		t.Errorf("the lock of the next holder: %v", err)
	}
	if queue := n.raw.ZRange(ctx, n.layout.Queue("taken"), 0, -1).Val(); len(queue) != 1 || queue[0] != waiter.Owner {
		t.Errorf("the queue is %q, want only %q", queue, waiter.Owner)
	}
}

// The repair must not overtake a release that is on its way.
func TestRepairDuringRelease(t *testing.T) {
	n := open(t, testbed.Redis(t).Addr(), nil)
	held := n.acquire(request("n"))
	repairing := false
	n.conn.Client.AddHook(hook(func(cmd redis.Cmder) {
		if cmd.Args()[1] == releaseScript.Hash() && !repairing {
			repairing = true
			if err := n.repair(t.Context(), []int{redisnode.Bucket("n")}); err != nil {
				t.Error(err)
			}
		}
	}))
	n.release(held)
}

func TestLedgerIsBounded(t *testing.T) {
	g := ledger{wake: func() {}}
	for i := range 2 * maxReleases {
		l := &lock{Name: fmt.Sprint(i), TTL: time.Millisecond}
		g.hold(l)
		g.forget(l)
		g.release(l)
		g.renew(l) // a late reply
	}
	if len(g.held) != 0 || len(g.released) != maxReleases {
		t.Errorf("%d locks and %d releases, want 0 and %d", len(g.held), len(g.released), maxReleases)
	}
	g.hold(&lock{Name: "never released", TTL: time.Millisecond})
	eventually(t, "the entries have expired", func() bool { return len(g.buckets()) == 0 })
}

// The old primary stays up, and keeps the connection for subscriptions open.
func TestSubscriptionsFollowThePrimary(t *testing.T) {
	t.Parallel()
	servers := testbed.RedisNodes(t, 2)
	var name alias
	name.set(servers[0].Addr())
	n := open(t, servers[1].Addr(), nil, func(o *redis.Options) {
		o.Dialer, o.ConnMaxLifetime = name.dial, 10*time.Millisecond // which does not apply to subscriptions
	})
	if err := n.check(); err != nil {
		t.Fatal(err)
	}
	_, stop := n.mustSubscribe("n")
	defer stop()
	n.acquireAndRelease("n")
	name.set(servers[1].Addr())
	eventually(t, "the client listens at the new primary", func() bool {
		n.conn.Client.Ping(t.Context())
		return n.raw.PubSubNumSub(t.Context(), n.inbox("n")).Val()[n.inbox("n")] == 1
	})
}

// The replica may be promoted, or the name may move to another server. The client has an open
// connection to the replica by then.
func TestStartDuringFailover(t *testing.T) {
	t.Parallel()
	for _, promote := range []bool{true, false} {
		primary, replica := testbed.RedisPair(t, testbed.Own())
		var name alias
		name.set(replica.Addr())
		warned := make(chan error, 1)
		l := newClient(t, name.client(), nil, distlock.WithObserver(func(_ context.Context, e distlock.Event) {
			if e.Kind == distlock.EventWaiting {
				warned <- e.Err
			}
		}))
		if _, err := l.TryLock(t.Context(), "n"); err == nil || !strings.Contains(err.Error(), "is a replica of") {
			t.Errorf("TryLock: %v, want an error that names the replica", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), maxWait)
		defer cancel()
		led := make(chan error, 1)
		go func() {
			led <- distlock.Lead(ctx, l, "n", func(context.Context, *distlock.Lock) error { return nil })
		}()
		select {
		case err := <-led:
			t.Fatalf("Lead has returned at the replica: %v", err)
		case err := <-warned:
			if err == nil || !strings.Contains(err.Error(), "is a replica of") {
				t.Errorf("the warning is %v", err)
			}
		}
		if promote {
			replica.Promote(t)
		} else {
			name.set(primary.Addr())
		}
		if err := errors.Join(<-led, ctx.Err()); err != nil {
			t.Errorf("Lead, with a promotion %t: %v", promote, err)
		}
	}
}

// After a failover, a pool may still have a connection to the old primary, which lacks the lock.
func TestReplicaCannotRevoke(t *testing.T) {
	_, replica := testbed.RedisPair(t)
	n := open(t, replica.Addr(), nil, noRetries)
	l := n.lock(request("n"))
	l.Lost = func(error) { t.Error("the repair has believed the replica") }
	n.ledger.hold(l)
	wantTransient(t, l.Renew(t.Context()))
	wantTransient(t, l.Mark(t.Context(), time.Minute))
	wantTransient(t, n.repair(t.Context(), n.ledger.buckets()))
	wantTransient(t, n.releaseAgain(t.Context(), []release{{name: "n"}}))
}

func TestFailedRepairPauses(t *testing.T) {
	n := open(t, testbed.Redis(t, testbed.Own()).Addr(), nil, noRetries)
	n.acquire(request("n"))
	n.raw.ConfigSet(t.Context(), "min-replicas-to-write", "1")
	s := &server{c: n.conn.Client}
	look := func() bool { // it is put off while the search for a new primary has the only connection
		before := s.retry
		n.monitor.look(s, n.ledger.buckets())
		return s.retry != before
	}
	eventually(t, "the first look", look)
	first := s.pause
	s.retry = time.Now()
	eventually(t, "the second look", look)
	if first == 0 || s.pause <= first || s.repairs != repairs {
		t.Errorf("pauses of %v and %v, and %d repairs are due", first, s.pause, s.repairs)
	}
}

// A primary that is cut off from the Cluster says CLUSTERDOWN, and never names its successor.
func TestClusterDownLooksForPrimary(t *testing.T) {
	var asked atomic.Int32
	var f *redistest.FakeServer
	f = redistest.NewFakeServer(t, func(args []string) string {
		host, port, _ := net.SplitHostPort(f.Addr())
		switch args[0] {
		case "CLUSTER":
			asked.Add(1)
			return fmt.Sprintf("*1\r\n*3\r\n:0\r\n:16383\r\n*2\r\n%s:%s\r\n", redistest.Bulk(host), port)
		case "EVALSHA":
			return "-CLUSTERDOWN The cluster is down\r\n"
		case "COMMAND":
			return "*0\r\n"
		}
		return "+OK\r\n"
	})
	c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{f.Addr()}, MaxRedirects: -1})
	t.Cleanup(func() { _ = c.Close() })
	wantTransient(t, (&cluster{t: t}).openWith(c, "c").lock(request("n")).Renew(t.Context()))
	eventually(t, "the client asks for the slots again", func() bool { return asked.Load() > 1 })
}

// Nobody tells the client of the new primary. A frozen one does not even close its connections.
func TestClusterPrimaryFails(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, fail := range map[string]func(*testbed.Server, testing.TB){"killed": (*testbed.Server).Kill, "frozen": (*testbed.Server).Pause} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			set := testbed.RedisCluster(t, 1, testbed.DetectionTime(time.Second))
			client := func() *node {
				c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: set.Addrs(), ReadTimeout: time.Hour, ContextTimeoutEnabled: true})
				t.Cleanup(func() { _ = c.Close() })
				return (&cluster{t: t}).openWith(c, "c")
			}
			holder, rival := client(), client()
			held := holder.acquire(request("n"))
			rival.wantHeld(rival.lock(request("n")))
			set.WaitReplicated(t)
			old := set.Primary(t, held.key())
			fail(old, t)
			set.WaitPromotion(t, old)

			ctx, cancel := context.WithTimeout(t.Context(), maxWait/2)
			defer cancel()
			eventually(t, "the lock is renewed", func() bool { return held.Renew(ctx) == nil })
			eventually(t, "the rival is refused", func() bool {
				_, err := rival.lock(request("n")).Acquire(ctx)
				return errors.Is(err, driver.ErrHeld)
			})
		})
	}
}
