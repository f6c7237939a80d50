package redisbackend

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
	"example.com/distlock/redisbackend/internal/conn"
)

// cluster is a Redis Cluster of three primaries.
type cluster struct {
	t     testing.TB
	addrs []string
	nodes []*redis.Client
	ids   []string

	guarded bool // its drivers have the default quarantine
}

const slots = 16384

func newCluster(t testing.TB) *cluster {
	t.Helper()
	k := &cluster{t: t, addrs: testbed.RedisCluster(t, 0).Addrs()}
	for i, addr := range k.addrs {
		n := redis.NewClient(&redis.Options{Addr: addr})
		t.Cleanup(func() { _ = n.Close() })
		k.nodes = append(k.nodes, n)
		k.ids = append(k.ids, k.do(i, "CLUSTER", "MYID").(string))
	}
	return k
}

func (k *cluster) do(i int, args ...any) any {
	k.t.Helper()
	v, err := k.nodes[i].Do(k.t.Context(), args...).Result()
	if err != nil {
		k.t.Fatalf("%v: %v", args, err)
	}
	return v
}

func (k *cluster) client() *redis.ClusterClient {
	c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: k.addrs})
	k.t.Cleanup(func() { _ = c.Close() })
	return c
}

func (k *cluster) open(prefix string) *node {
	k.t.Helper()
	return k.openWith(k.client(), prefix)
}

func (k *cluster) openWith(c *redis.ClusterClient, prefix string) *node {
	k.t.Helper()
	d, err := newBackend(c, &Options{Prefix: prefix, NoQuarantine: !k.guarded})
	if err != nil {
		k.t.Fatal(err)
	}
	k.t.Cleanup(func() {
		if err := d.Close(context.Background()); err != nil {
			k.t.Errorf("Close: %v", err)
		}
	})
	return &node{backend: d, t: k.t}
}

// endQuarantine ends that of the Cluster's start.
func (k *cluster) endQuarantine(prefix string) {
	k.t.Helper()
	for _, n := range k.nodes {
		if err := redistest.EndQuarantine(k.t.Context(), n, prefix); err != nil {
			k.t.Fatal(err)
		}
	}
}

// slot returns the slot of a key and the index of its node.
func (k *cluster) slot(key string) (slot int64, node int) {
	slot = k.do(0, "CLUSTER", "KEYSLOT", key).(int64)
	return slot, int(slot) * 3 / slots
}

// nameOn returns the name of a lock whose key is on node i.
func (k *cluster) nameOn(i int, l redisnode.Layout) string {
	for n := 0; ; n++ {
		name := fmt.Sprint("name", n)
		if _, on := k.slot(l.Lock(name)); on == i {
			return name
		}
	}
}

func TestCluster(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	k := newCluster(t)
	d, waiter := k.open("c"), k.open("c")
	if err := d.check(); err != nil {
		t.Fatal(err)
	}

	// Acquire one lock on each shard, and renew all locks in one call.
	var locks []heldLock
	var released []<-chan struct{}
	for i := range 3 {
		name := k.nameOn(i, d.layout)
		locks = append(locks, d.acquire(request(name)))
		waiter.join(request(name), fresh)
		r, stop := waiter.mustSubscribe(name)
		defer stop()
		released = append(released, r)
	}
	for _, err := range d.renew(locks...) {
		if err != nil {
			t.Error(err)
		}
	}
	for i, l := range locks {
		if n := waiter.conn.Primary(t.Context(), l.key()).PoolStats().PubSubStats.Active; n != 1 {
			t.Errorf("%d subscription connections to shard %d, want one", n, i)
		}
	}
	for i, l := range locks {
		if err := l.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		wantNotification(t, released[i], "from the shard of "+l.Name)
	}

	// Braces in a name must not move any key or channel of its lock to another slot.
	for _, name := range []string{"{tag}", "a{}b", "a{b", "}{"} {
		holder, next := d.acquire(request(name)), waiter.join(request(name), fresh)
		_, stop := waiter.mustSubscribe(name)
		defer stop()
		d.release(holder)
		eventually(t, "the release has granted "+name, func() bool { _, ok := next.Granted(); return ok })
		waiter.release(next)
	}
}

// TestClusterPermissions is like TestAdvisedPermissionsSuffice, but for a Cluster.
func TestClusterPermissions(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	k := newCluster(t)
	login := func(name string, rules ...string) *node {
		for _, addr := range k.addrs {
			newUser(t, addr, name, rules...)
		}
		c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: k.addrs, Username: name, Password: "pw"})
		t.Cleanup(func() { _ = c.Close() })
		return k.openWith(c, "acl")
	}
	err := login("mute", "~*", "&*", "+@all", "-spublish", "-del").check()
	wantPermanent(t, err)
	if !strings.Contains(err.Error(), "DEL: ") || !strings.Contains(err.Error(), "SPUBLISH: ") {
		t.Errorf("without DEL and SPUBLISH: %v", err)
	}
	for i := range k.nodes {
		if n := k.nodes[i].DBSize(t.Context()).Val(); n != 0 {
			t.Errorf("Check left %d keys on node %d", n, i)
		}
	}
	d := login("advised", advisedRules(err)...)
	if err := d.check(); err != nil {
		t.Fatal(err)
	}
	for i := range k.nodes {
		name := k.nameOn(i, d.layout)
		_, stop := d.mustSubscribe(name)
		stop()
		g := d.acquire(request(name))
		if err := d.renew(g)[0]; err != nil {
			t.Error(err)
		}
		if err := g.Release(t.Context()); err != nil {
			t.Error(err)
		}
	}
}

// The ACL rules in the error include COMMAND. Without this permission, go-redis would send
// COMMAND to all nodes again before each request.
func TestAdvisedRulesPermitCommand(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	k := newCluster(t)
	login := func(rules ...string) *node {
		for _, addr := range k.addrs {
			newUser(t, addr, "advised", rules...)
		}
		c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: k.addrs, Username: "advised", Password: "pw"})
		t.Cleanup(func() { _ = c.Close() })
		return k.openWith(c, "acl")
	}
	d := login(advisedRules(login("~*", "&*", "+@all", "-del").check())...)
	for i := range k.nodes {
		k.do(i, "CONFIG", "RESETSTAT")
	}
	for range 20 {
		d.acquireAndRelease("n")
	}
	refused := 0
	for i := range k.nodes {
		for line := range strings.Lines(k.do(i, "INFO", "commandstats").(string)) {
			if _, n, ok := strings.Cut(line, "rejected_calls="); ok && strings.HasPrefix(line, "cmdstat_command:") {
				var one int
				_, _ = fmt.Sscan(strings.Split(n, ",")[0], &one)
				refused += one
			}
		}
	}
	if refused > 5 {
		t.Errorf("the servers refused COMMAND %d times during 40 requests", refused)
	}
}

// A slot moves to another shard while somebody holds a lock in it and somebody waits for it.
func TestClusterSlotMoves(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	k := newCluster(t)
	ctx := t.Context()
	k.guarded = true
	k.endQuarantine("c")
	c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: k.addrs, MaxRedirects: 4}) // so that ASK can be the last error
	t.Cleanup(func() { _ = c.Close() })
	d, waiter := k.openWith(c, "c"), k.open("c")
	expect.NoError(t, errors.Join(d.check(), waiter.check()))
	name := k.nameOn(0, d.layout)
	g := d.acquire(request(name))
	released, stop := waiter.mustSubscribe(name)
	defer stop()
	renew := func(when string) {
		t.Helper()
		if err := d.renew(g)[0]; err != nil {
			t.Errorf("renewal %s: %v", when, err)
		}
	}

	key := d.layout.Lock(name)
	slot, _ := k.slot(key)
	const from, to = 0, 1
	k.do(to, "CLUSTER", "SETSLOT", slot, "IMPORTING", k.ids[from])
	k.do(from, "CLUSTER", "SETSLOT", slot, "MIGRATING", k.ids[to])
	renew("before the key moves")
	host, port, _ := net.SplitHostPort(k.addrs[to])
	k.do(from, "MIGRATE", host, port, key, 0, 5000)
	renew("after the key has moved, but not the slot")
	if _, err := d.conn.Run(ctx, d.countWaiters(name))[0].Count(); err != nil {
		t.Errorf("counting the waiters while the slot moves: %v", err)
	}
	// Acquire uses several keys. While only some of them have moved, the server refuses the
	// request with a temporary error.
	_, err := waiter.lock(request(name)).Acquire(ctx)
	wantTransient(t, err)
	// That must not make go-redis repeat other calls in the same request.
	other := ""
	for node := -1; node != from || redisnode.Bucket(other) == redisnode.Bucket(name); {
		other += "x"
		_, node = k.slot(d.layout.Lock(other))
	}
	moving, bystander := d.lock(request(name)).acquireCall(""), d.lock(request(other)).releaseCall()
	if r := d.conn.SendBatch(ctx, []*conn.Call{moving, bystander}); r[0].Err == nil || r[1].Err != nil || bystander.Sends.Count() != 1 {
		t.Errorf("replies %v; the other call was sent %d times, want once", r, bystander.Sends.Count())
	}
	k.do(from, "MIGRATE", host, port, "", 0, 5000, "KEYS", d.layout.Clock(name), d.guard.Record(name))
	for _, i := range []int{to, from, 2} {
		k.do(i, "CLUSTER", "SETSLOT", slot, "NODE", k.ids[to])
	}
	renew("after the slot has moved")
	k.endQuarantine("c") // the new shard is young
	wantNotification(t, released, "after the slot has moved")
	ch := waiter.inbox(name)
	eventually(t, "the waiter has subscribed at the new shard", func() bool {
		n, err := k.nodes[to].PubSubShardNumSub(ctx, ch).Result()
		return err == nil && n[ch] == 1
	})
	next := waiter.join(request(name), fresh)
	for len(released) > 0 {
		<-released
	}
	if err := g.Release(ctx); err != nil {
		t.Fatal(err)
	}
	wantNotification(t, released, "from the new shard")
	eventually(t, "the release has granted the lock", func() bool { _, ok := next.Granted(); return ok })
	if number := waiter.wantTurn(next); number <= g.Number {
		t.Errorf("tokens out of order: %d after %d, when the slot had moved", number, g.Number)
	}
}

func TestSubscribeWithoutClusterNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: waits in real time")
	}
	c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{"127.0.0.1:1"}, MaxRedirects: -1})
	defer c.Close()
	n := (&cluster{t: t}).openWith(c, "c")
	_, _, err := n.Subscribe(t.Context(), "n")
	wantTransient(t, err)
}

// While a slot moves, the server redirects requests. go-redis follows a limited number of
// redirections. If there are more, the error must be temporary.
func TestRedirections(t *testing.T) {
	var left atomic.Int64 // how many more requests the server redirects
	var kind atomic.Value
	kind.Store("MOVED")
	var f *redistest.FakeServer
	f = redistest.NewFakeServer(t, func(args []string) string {
		host, port, _ := net.SplitHostPort(f.Addr())
		switch args[0] {
		case "CLUSTER":
			return fmt.Sprintf("*1\r\n*3\r\n:0\r\n:16383\r\n*2\r\n%s:%s\r\n", redistest.Bulk(host), port)
		case "EVAL", "EVALSHA":
			if left.Add(-1) >= 0 {
				return fmt.Sprintf("-%s 1 %s\r\n", kind.Load(), f.Addr())
			}
			if args[1] == acquireScript.Hash() {
				return redistest.Bulk("7")
			}
			return ":1\r\n"
		case "COMMAND":
			return "*0\r\n"
		}
		return "+OK\r\n"
	})
	c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{f.Addr()}, MaxRedirects: 3,
		MinRetryBackoff: time.Millisecond, MaxRetryBackoff: 2 * time.Millisecond})
	defer c.Close()
	d, err := newBackend(c, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close(t.Context())
	for _, k := range []string{"MOVED", "ASK"} {
		kind.Store(k)
		left.Store(2)
		g := d.NewLock(request("n"))
		if _, err := g.Acquire(t.Context()); err != nil {
			t.Fatalf("%s: acquire with two redirections: %v", k, err)
		}
		renew := func() error { err := g.Renew(t.Context()); return err }
		left.Store(2)
		if err := renew(); err != nil {
			t.Errorf("%s: renewal with two redirections: %v", k, err)
		}
		left.Store(1000)
		_, err := d.NewLock(request("n")).Acquire(t.Context())
		wantTransient(t, err)
		wantTransient(t, renew())
		wantTransient(t, g.Release(t.Context()))
		left.Store(0)
		if err := renew(); err != nil {
			t.Errorf("%s: renewal afterwards: %v", k, err)
		}
		if err := g.Release(t.Context()); err != nil {
			t.Errorf("%s: release afterwards: %v", k, err)
		}
	}
}

// If one shard of a Cluster is silent, RenewAll and ReadAll still report the locks on other shards, and
// calls that share requests still get their replies.
func TestCallsWithSilentShard(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	k := newCluster(t)
	c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: k.addrs, ContextTimeoutEnabled: true})
	t.Cleanup(func() { _ = c.Close() })
	d := k.openWith(c, "c")
	healthy, silent := d.acquire(request(k.nameOn(0, d.layout))), d.acquire(request(k.nameOn(1, d.layout)))
	for _, r := range d.renew(healthy, silent) {
		if r != nil {
			t.Fatal(r)
		}
	}
	shared := d.acquireLock(d.NewSharedLock(request(k.nameOn(2, d.layout)), 2).(*lock))
	k.do(1, "CLIENT", "PAUSE", time.Hour.Milliseconds(), "WRITE")
	defer k.do(1, "CLIENT", "UNPAUSE")
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	began := time.Now()
	r := d.RenewAll(ctx, []driver.Lock{healthy.lock, silent.lock})
	t.Logf("after %v: %v; %v", time.Since(began), r[0], r[1])
	if r[0] != nil {
		t.Errorf("renewal on the healthy shard: %v", r[0])
	}
	ctx, cancel = context.WithTimeout(t.Context(), 4*time.Second)
	defer cancel()
	if r := d.ReadAll(ctx, []string{healthy.Name, shared.Name, silent.Name}); r[0].Err != nil || r[1].Err != nil || r[2].Err == nil {
		t.Errorf("ReadAll: %v, want an error only for the silent shard", r)
	}

	ctx, giveUp := context.WithCancel(t.Context())
	var stuck, served sync.WaitGroup
	for range 20 {
		stuck.Go(func() {
			if _, err := d.lock(request(silent.Name)).Acquire(ctx); !strings.Contains(fmt.Sprint(err), "no answer from "+k.addrs[1]) {
				t.Errorf("the silent shard: %v, want an error with its address", err)
			}
		})
		served.Go(func() {
			if _, err := d.lock(request(healthy.Name)).Acquire(ctx); !errors.Is(err, driver.ErrHeld) {
				t.Errorf("the healthy shard: %v, want ErrHeld", err)
			}
		})
	}
	served.Wait()
	giveUp()
	stuck.Wait()
}
