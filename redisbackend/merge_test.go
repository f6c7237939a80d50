package redisbackend

import (
	"cmp"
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
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/redisbackend/internal/conn"
)

// together makes one call for each lock, in one request. It expects that each call counts as sent
// once, since a second copy would leave a tombstone and hide a loss.
func (n *node) together(newCall func(*lock) *conn.Call, locks []*lock) []redisconn.Reply {
	n.t.Helper()
	var calls []*conn.Call
	for _, l := range locks {
		calls = append(calls, newCall(l))
	}
	replies := n.conn.SendBatch(n.t.Context(), calls)
	for i, r := range replies {
		if count := calls[i].Sends.Count(); count != 1 && r.Err == nil {
			n.t.Errorf("the call for %q counts as sent %d times", locks[i].Name, count)
		}
	}
	return replies
}

func (n *node) acquireTogether(locks ...*lock) (errs []error) {
	n.t.Helper()
	for _, r := range n.together(func(l *lock) *conn.Call { return l.acquireCall("") }, locks) {
		_, _, err := n.parseAcquire(r)
		errs = append(errs, err)
	}
	return errs
}

func (n *node) releaseTogether(locks ...*lock) (errs []error) {
	n.t.Helper()
	for _, r := range n.together((*lock).releaseCall, locks) {
		errs = append(errs, confirmed(r))
	}
	return errs
}

// locks returns a handle for each name.
func (n *node) locks(names ...string) (locks []*lock) {
	for _, name := range names {
		locks = append(locks, n.lock(request(name)))
	}
	return locks
}

// merging prepares n to merge the calls for some names, and returns a handle for each.
func (n *node) merging(names ...string) []*lock {
	n.t.Helper()
	if err := n.check(); err != nil {
		n.t.Fatal(err)
	}
	for _, name := range names {
		n.set(n.layout.Clock(name), "1")
	}
	return n.locks(names...)
}

// wantErrors expects that each error contains its text. An empty text stands for no error.
func wantErrors(t *testing.T, errs []error, texts ...string) {
	t.Helper()
	for i, err := range errs {
		if (err == nil) != (texts[i] == "") || !strings.Contains(fmt.Sprint(err), texts[i]) {
			t.Errorf("call %d: %v, want %q", i, err, texts[i])
		}
	}
}

func TestMergedCallsShareScripts(t *testing.T) {
	n := open(t, testbed.Redis(t).Addr(), nil)
	names := []string{"n", sameBucket("n")}
	for i := range 30 {
		names = append(names, fmt.Sprint(i))
	}
	locks := n.merging(names...)
	n.acquireAndRelease("warm up")
	var trips roundTrips
	n.conn.Client.AddHook(trips.hook())
	err := errors.Join(n.acquireTogether(locks...)...)
	for _, l := range locks {
		if v := n.value(l.Name); v.Owner != l.Owner || v.TTL != ttl || v.Metadata != l.Metadata {
			t.Errorf("%q has the value %+v", l.Name, v)
		}
	}
	if a, b := n.value(names[0]).Number, n.value(names[1]).Number; a >= b {
		t.Errorf("tokens out of order: %d after %d", b, a)
	}
	if err := errors.Join(err, errors.Join(n.releaseTogether(locks...)...)); err != nil {
		t.Error(err)
	}
	if left := n.raw.Keys(t.Context(), n.opt.Prefix+"*:lock:*").Val(); len(left) > 0 || trips != (roundTrips{commands: 2}) {
		t.Errorf("%+v, want two commands; the locks %q are left", trips, left)
	}
}

// A call that must be repeated alone costs all calls of its request a second round trip.
func TestMergedCallsAreNotRepeated(t *testing.T) {
	proxy := faultproxy.NewDialer()
	defer proxy.Close()
	n := open(t, testbed.Redis(t).Addr(), nil, func(o *redis.Options) { o.Dialer = proxy.Dial })
	n.merging()
	var merged, repeated atomic.Int32
	count := func(cmds ...redis.Cmder) {
		for _, cmd := range cmds {
			if script, ok := cmd.(*redis.Cmd); ok {
				merged.Add(int32(strings.Count(fmt.Sprint(script.Val()), "merged")))
				repeated.Add(int32(strings.Count(fmt.Sprint(script.Val()), "alone")))
			}
		}
	}
	n.conn.Client.AddHook(redistest.Hook{
		Command: func(_ context.Context, cmd redis.Cmder, send func() error) error { defer count(cmd); return send() },
		Pipeline: func(_ context.Context, cmds []redis.Cmder, send func() error) error {
			defer count(cmds...)
			return send()
		},
	})
	proxy.Delay(10 * time.Millisecond)     // so that calls gather
	for _, names := range []int{50, 100} { // the second round has both used and new buckets
		var calls sync.WaitGroup
		for i := range names {
			calls.Go(func() {
				holder, unknown := n.lock(request(fmt.Sprint(i))), n.lock(request(fmt.Sprint(i)))
				_, err := holder.Acquire(t.Context())
				wantErrors(t, []error{err, unknown.Release(t.Context()), holder.Release(t.Context())}, "", driver.ErrNotHeld.Error(), "")
			})
		}
		calls.Wait()
	}
	if merged.Load() == 0 || repeated.Load() > 0 {
		t.Errorf("%d scripts had merged calls, and %d calls were repeated; want some and none", merged.Load(), repeated.Load())
	}
}

func TestMergedCallsKeepTheirResults(t *testing.T) {
	n, ctx := open(t, testbed.Redis(t).Addr(), nil), t.Context()
	locks := append(n.merging("list", "twice", "twice", "text", "dead", "queued", "lost", "awaited"), n.locks("new bucket")...)
	n.raw.RPush(ctx, n.layout.Lock("list"), "x")
	n.set(n.layout.Lock("text"), "x")
	n.set(n.layout.Dead("dead", locks[4].Owner), "1")
	holder := n.acquire(request("queued"))
	n.join(request("queued"), fresh)
	n.release(holder)
	held, notHeld := driver.ErrHeld.Error(), driver.ErrNotHeld.Error()
	wantErrors(t, n.acquireTogether(locks...), "WRONGTYPE", "", held, "did not write", notHeld, held, "", "", "")

	n.raw.Del(ctx, n.layout.Lock("lost"))
	notified, stop := n.mustSubscribe("awaited")
	defer stop()
	waiter := n.join(request("awaited"), fresh)
	wantErrors(t, n.releaseTogether(locks...), notHeld, "", notHeld, notHeld, notHeld, notHeld, notHeld, "", "")
	wantNotification(t, notified, "of the grant")
	if _, ok := waiter.Granted(); !ok {
		t.Error("the release has not granted the lock")
	}
}

// The server refuses the whole script if the user may not use one of its keys.
func TestMergedCallWithForbiddenKey(t *testing.T) {
	addr := testbed.Redis(t).Addr()
	n := open(t, addr, nil, newUser(t, addr, testbed.Name(t), "~*:version", "~*:probe", "~*:clock", "~*:dead:*", "~*:ours*", "&*", "+@all"))
	locks := n.merging("ours", "theirs", "ours too")
	wantErrors(t, n.acquireTogether(locks...), "", "NOPERM", "")
	var trips roundTrips
	n.conn.Client.AddHook(trips.hook())
	n.releaseTogether(locks...)
	if trips.commands > 0 {
		t.Error("calls were merged again right after a refusal")
	}
}

func TestMergedCallsWhenServerRefusesWrites(t *testing.T) {
	n, ctx := open(t, testbed.Redis(t, testbed.Own()).Addr(), nil, noRetries), t.Context()
	locks := n.merging("a", "b", "c")
	wantErrors(t, n.acquireTogether(locks[:2]...), "", "")

	n.raw.Do(ctx, "REPLICAOF", "127.0.0.1", "1")
	for _, err := range n.releaseTogether(locks[:2]...) {
		if !redis.IsReadOnlyError(err) { // only this error makes go-redis leave a former primary
			t.Errorf("release on a replica: %v", err)
		}
	}
	n.raw.Do(ctx, "REPLICAOF", "NO", "ONE")

	n.raw.ConfigSet(ctx, "maxmemory", "1")
	wantErrors(t, n.acquireTogether(n.locks("c", "a")...), "OOM", driver.ErrHeld.Error())
	wantErrors(t, n.releaseTogether(locks[:2]...), "", "")
}

// Some proxies send a script to the server of its first key, and do not look at the others. Two
// databases stand for the servers here.
func TestMergedCallsBehindShardingProxy(t *testing.T) {
	addr := testbed.Redis(t).Addr()
	n := open(t, addr, nil)
	other := redis.NewClient(&redis.Options{Addr: addr, DB: 1})
	defer other.Close()
	locks := append(n.merging("here"), n.locks("there")...)
	n.conn.Client.AddHook(redistest.Route(func(key string) *redis.Client {
		if strings.HasSuffix(key, ":there") {
			return other
		}
		return n.raw
	}))
	rival := n.acquire(request("there"))
	if errs := n.acquireTogether(locks...); errs[0] != nil || !errors.Is(errs[1], driver.ErrHeld) {
		t.Fatalf("two holders at once, or none: %v", errs)
	}
	names := []string{"here", "there"}
	listed, err := redisnode.Values(n.conn.RunMerged(t.Context(), n.layout.Locks("").Reads(n.guard, names)...))
	if err != nil || listed[0].Owner != locks[0].Owner || listed[1].Owner != rival.Owner {
		t.Errorf("a list reads %+v, %v; want both holders", listed, err)
	}
	wantErrors(t, n.releaseTogether(locks[0], rival.lock), "", "")
}

// A server that refuses INFO may be a proxy. So may one whose INFO lacks some fields, as that of Predixy does.
func TestCallsToUnknownServerStayApart(t *testing.T) {
	addr := testbed.Redis(t).Addr()
	refusing, terse := open(t, addr, nil, newUser(t, addr, testbed.Name(t), "~*", "&*", "+@all", "-info")), open(t, addr, nil)
	terse.conn.Client.AddHook(infoHook("# Proxy\r\nVersion:1.0.5\r\nredis_mode:proxy\r\n"))
	for _, n := range []*node{refusing, terse} {
		locks := n.merging("a", "b")
		n.conn.Client.AddHook(hook(func(cmd redis.Cmder) {
			if cmd.Name() == "evalsha" {
				t.Error("the calls were merged")
			}
		}))
		wantErrors(t, n.acquireTogether(locks...), "", "")
	}
}

// infoHook returns a hook that answers INFO itself.
func infoHook(text string) redis.Hook {
	return redistest.Hook{Command: func(_ context.Context, cmd redis.Cmder, send func() error) error {
		if info, ok := cmd.(*redis.StringCmd); ok && cmd.Name() == "info" {
			info.SetVal(text)
			return nil
		}
		return send()
	}}
}

// The server has no replica.
func TestMergedCallsNeedReplicaAck(t *testing.T) {
	n := open(t, testbed.Redis(t).Addr(), &Options{ReplicaAck: ReplicaAck{N: 1, Timeout: time.Millisecond}})
	for _, err := range n.acquireTogether(n.merging("a", "b")...) {
		wantTransient(t, err)
	}
}

// refuseMerged returns a hook that stands for a proxy. It answers merged calls with the error of refuse.
func refuseMerged(refuse func(send func() error) error) redis.Hook {
	return redistest.Hook{Command: func(_ context.Context, cmd redis.Cmder, send func() error) error {
		if cmd.Name() != "evalsha" || cmd.Args()[2].(int) <= 6 {
			return send()
		}
		return refuse(send)
	}}
}

type errorReply string

func (e errorReply) Error() string { return string(e) }
func (errorReply) RedisError()     {}

// A refused copy counts as sent, unless the text proves that the script has not started.
func TestRefusalsOfMergedCalls(t *testing.T) {
	for text, copies := range map[errorReply]int{
		"CROSSSLOT Keys in request don't hash to the same slot":                           1,
		"ERR eval/evalsha command keys must be in same slot":                              1,
		"ERR keys must be in the same hash slot":                                          1,
		"NOPERM this user has no permissions to access one of the keys used as arguments": 1,
		"NOPERM No permissions to access a key":                                           1,
		"NOPERM No permissions to access a channel":                                       2,
		"ERR Script attempted to access keys that do not hash to the same slot":           2,
		"BUSYKEY Target key name already exists.":                                         2,
		"ERR upstream failure":                                                            2,
	} {
		n := open(t, testbed.Redis(t).Addr(), nil)
		locks := n.merging("a", "b")
		n.acquireAndRelease("warm up")
		n.conn.Client.AddHook(refuseMerged(func(send func() error) error { return cmp.Or[error](send(), text) }))
		calls := []*conn.Call{locks[0].acquireCall(""), locks[1].acquireCall("")}
		for i, r := range n.conn.SendBatch(t.Context(), calls) {
			if _, _, err := n.parseAcquire(r); err != nil || calls[i].Sends.Count() != copies {
				t.Errorf("%s: call %d: %v after %d copies, want %d", text, i, err, calls[i].Sends.Count(), copies)
			}
		}
	}
}

// A busy server also refuses the SELECT of a new connection. Then no copy was sent, so none may be
// subtracted: the next one would not count, and would get no tombstone if its reply were lost.
func TestMergedCallsOnBusyServer(t *testing.T) {
	addr, ctx := testbed.Redis(t, testbed.Own(), testbed.RedisArgs("--lua-time-limit", "1")).Addr(), t.Context()
	n := open(t, addr, nil, func(o *redis.Options) { o.DB = 1 })
	n.conn.SetTopology(conn.Topology{Single: true})
	var script sync.WaitGroup
	script.Go(func() { n.raw.Eval(ctx, "while true do end", nil) })
	eventually(t, "the server is busy", func() bool { return redis.HasErrorPrefix(n.raw.Ping(ctx).Err(), "BUSY ") })
	locks := n.locks("a", "b")
	calls := []*conn.Call{locks[0].acquireCall(""), locks[1].acquireCall("")}
	replies := n.conn.SendBatch(ctx, calls)
	n.raw.ScriptKill(ctx)
	script.Wait()
	for i, r := range replies {
		wantTransient(t, r.Err)
		if count := calls[i].Sends.Count(); count != 0 || !redis.HasErrorPrefix(r.Err, "BUSY ") {
			t.Errorf("call %d: %v after %d copies, want BUSY after none", i, r.Err, count)
		}
	}
}

// A former primary refuses each call inside the script. Repeated alone, they make go-redis connect again.
func TestMergedCallsFollowNewPrimary(t *testing.T) {
	old, next := testbed.Redis(t, testbed.Own()).Addr(), testbed.Redis(t).Addr()
	var primary atomic.Value
	primary.Store(old)
	n := open(t, old, nil, func(o *redis.Options) {
		o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, primary.Load().(string))
		}
	})
	locks := n.merging("a", "b")
	wantErrors(t, n.acquireTogether(n.locks("new", "buckets")...), "", "") // opens the connection for pipelines
	n.raw.Do(t.Context(), "REPLICAOF", "127.0.0.1", "1")
	primary.Store(next)
	calls := []*conn.Call{locks[0].acquireCall(""), locks[1].acquireCall("")}
	there := open(t, next, &n.opt)
	for i, r := range n.conn.SendBatch(t.Context(), calls) {
		if number, _, err := n.parseAcquire(r); err != nil || there.value(locks[i].Name).Number != number {
			t.Errorf("call %d: number %d, %v", i, number, err)
		}
	}
}
