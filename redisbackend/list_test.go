package redisbackend

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

// twoPages is a number of keys that one SCAN does not return.
const twoPages = 1200

// fill writes the keys of count held locks, and returns their names.
func (n *node) fill(count int) (names []string) {
	n.t.Helper()
	value := redisnode.Value{Owner: newOwner(), Number: 7, Since: time.Now(), TTL: time.Hour, Metadata: "host=web-7 pid=4711"}.String()
	p := n.conn.Client.Pipeline()
	for i := range count {
		names = append(names, fmt.Sprint("orders/", i))
		if p.Set(n.t.Context(), n.layout.Lock(names[i]), value, time.Hour); p.Len() == 1000 || i == count-1 {
			if _, err := p.Exec(n.t.Context()); err != nil {
				n.t.Fatal(err)
			}
		}
	}
	return names
}

func (n *node) mark(name string) {
	n.t.Helper()
	l := n.acquire(request(name))
	if err := l.Mark(n.t.Context(), time.Hour); err != nil {
		n.t.Fatal(err)
	}
}

// firstPage returns a list of all locks whose first page has been read.
func (n *node) firstPage() driver.Pager[driver.Entry] {
	n.t.Helper()
	next := n.Locks("")
	if _, more, err := next(n.t.Context()); !more || err != nil {
		n.t.Fatalf("first page: %v, %v; want more pages", more, err)
	}
	return next
}

func wantIncomplete(t *testing.T, next driver.Pager[driver.Entry], why string) {
	t.Helper()
	_, err := backendtest.ReadList(t.Context(), next)
	if wantTransient(t, err); !strings.Contains(err.Error(), why) {
		t.Errorf("%v, want %q in the error", err, why)
	}
}

func TestListSkipsForeignKeys(t *testing.T) {
	t.Parallel()
	addr, prefix := testbed.Redis(t).Addr(), rand.Text()+"[a]\\?* /\x00ü"
	n := open(t, addr, &Options{Prefix: prefix})
	n.mark("job")
	open(t, addr, &Options{Prefix: prefix + ":check-1"}).mark("nested")
	open(t, addr, &Options{Prefix: prefix + "x"}).mark("longer")
	value := n.value("job").String()
	for _, key := range []func(string) string{n.layout.Lock, n.layout.Done} {
		n.set(key("text"), "not a lock")
		n.set(key("\xff"), value)
		n.set(key(""), value)
		n.set(key("job")+" in the wrong bucket", value)
		n.raw.LPush(t.Context(), key("list"), value)
	}
	backendtest.WantList(t, n.Locks(""), "job")
	backendtest.WantList(t, n.Marks(""), "job")
	for _, name := range []string{"text", "list"} {
		_, err := n.Forget(t.Context(), name)
		if wantPermanent(t, err); !n.exists(n.layout.Done(name)) {
			t.Errorf("Forget has removed the foreign %s", name)
		}
	}
}

// editScan returns a hook that changes the replies to SCAN.
func editScan(edit func(reply []any) any) redis.Hook {
	return redistest.Hook{Pipeline: func(_ context.Context, cmds []redis.Cmder, send func() error) error {
		err := send()
		if cmd, ok := cmds[0].(*redis.Cmd); ok && cmd.Name() == "scan" && err == nil {
			cmd.SetVal(edit(cmd.Val().([]any)))
		}
		return err
	}}
}

func TestListRejectsOddScans(t *testing.T) {
	t.Parallel()
	for _, junk := range []any{nil, "OK", []any{}, []any{"0"}, []any{"0", nil}, []any{nil, []any{}}, []any{"0", []any{nil}}} {
		n := open(t, testbed.Redis(t).Addr(), nil)
		n.conn.Client.AddHook(editScan(func([]any) any { return junk }))
		if _, _, err := n.Locks("")(t.Context()); err == nil {
			t.Errorf("no error after the reply %#v", junk)
		}
	}
}

func TestListPages(t *testing.T) {
	t.Parallel()
	srv := testbed.Redis(t, testbed.Own())
	n := open(t, srv.Addr(), nil)
	names := n.fill(twoPages)
	var earlier []any
	n.conn.Client.AddHook(editScan(func(reply []any) any { // SCAN may repeat keys
		earlier = append(earlier, reply[1].([]any)...)
		return []any{reply[0], earlier}
	}))
	backendtest.WantList(t, n.Locks(""), names...)

	next := n.firstPage()
	srv.Restart(t, true)
	wantIncomplete(t, next, "restarted or replaced")
}

func TestListPermissions(t *testing.T) {
	t.Parallel()
	addr := testbed.Redis(t).Addr()
	login := func(more ...string) *node {
		rules := append(redistest.DocumentedRules(t, "redis"), more...)
		return open(t, addr, &Options{Prefix: "distlock"}, newUser(t, addr, rand.Text(), rules...))
	}
	n, name := login("-scan"), testbed.Name(t)
	n.mark(name)
	_, _, err := n.Locks("")(t.Context())
	if wantPermanent(t, err); !strings.Contains(err.Error(), "+scan") {
		t.Errorf("%v, want the missing rule in the error", err)
	}
	backendtest.WantList(t, login("+scan").Locks(name), name)
	backendtest.WantList(t, login("+scan", "-info").Marks(name), name)
	if found, err := n.Forget(t.Context(), name); !found || err != nil {
		t.Errorf("Forget: %v, %v", found, err)
	}
}

func TestLateForgetLeavesNewerMark(t *testing.T) {
	t.Parallel()
	n := open(t, testbed.Redis(t).Addr(), nil)
	n.mark("job")
	if r := n.conn.Run(t.Context(), n.guard.Forget("job", "an-earlier-owner"))[0]; r.Err != nil {
		t.Fatal(r.Err)
	}
	backendtest.WantList(t, n.Marks(""), "job")
}

// The keys of a slot move from a primary that the list has not reached to one that it has left.
func TestListWhileSlotMoves(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	k := newCluster(t)
	n := k.open("c")
	var names []string
	for i := range k.nodes {
		names = append(names, k.nameOn(i, n.layout))
		n.acquire(request(names[i]))
	}
	backendtest.WantList(t, n.Locks(""), names...)

	during, after := n.firstPage(), n.firstPage()
	_, to := k.slot(n.layout.History(0))
	from := (to + 1) % 3
	key := n.layout.Lock(names[from])
	slot, _ := k.slot(key)
	k.do(to, "CLUSTER", "SETSLOT", slot, "IMPORTING", k.ids[from])
	k.do(from, "CLUSTER", "SETSLOT", slot, "MIGRATING", k.ids[to])
	host, port, _ := net.SplitHostPort(k.addrs[to])
	k.do(from, "MIGRATE", host, port, "", 0, 5000, "KEYS", key, n.layout.Clock(names[from]))
	wantIncomplete(t, during, "ASK")
	for _, i := range []int{to, from, (to + 2) % 3} {
		k.do(i, "CLUSTER", "SETSLOT", slot, "NODE", k.ids[to])
	}
	wantIncomplete(t, after, "MOVED")
	backendtest.WantList(t, n.Locks(""), names...)
}

func TestListThroughSentinel(t *testing.T) {
	t.Parallel()
	set := testbed.RedisSentinel(t)
	primary := set.Primary(t)
	replica := set.Servers()[slices.IndexFunc(set.Servers(), func(s *testbed.Server) bool { return s != primary })]
	n := open(t, primary.Addr(), nil)
	n.mark("job")
	for _, c := range []redis.UniversalClient{
		redis.NewFailoverClient(&redis.FailoverOptions{MasterName: set.MasterName(), SentinelAddrs: set.Addrs()}),
		// As from NewFailoverClusterClient, whose goroutines outlive Close.
		redis.NewClusterClient(&redis.ClusterOptions{RouteRandomly: true, ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
			return []redis.ClusterSlot{{End: slots - 1, Nodes: []redis.ClusterNode{{Addr: primary.Addr()}, {Addr: replica.Addr()}}}}, nil
		}}),
	} {
		defer c.Close()
		d, err := newBackend(c, &n.opt)
		if err != nil {
			t.Fatal(err)
		}
		defer d.Close(t.Context())
		backendtest.WantList(t, d.Locks(""), "job")
	}

	// After a failover, a client may still be connected to the old primary.
	stale := open(t, replica.Addr(), nil, noRetries)
	wantIncomplete(t, stale.Locks(""), "replica")
	_, err := stale.Forget(t.Context(), "job")
	wantTransient(t, err)
}

func BenchmarkList(b *testing.B) {
	for _, locks := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint("locks=", locks), func(b *testing.B) {
			n := open(b, testbed.Redis(b, testbed.Own(), testbed.Direct()).Addr(), nil)
			n.fill(locks)
			backendtest.BenchmarkList(b, n, locks)
		})
	}
}
