package redlockbackend

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/redlockbackend/internal/conn"
)

// openMovable returns a driver on three nodes. After move, the address of node i leads to server j.
func openMovable(t *testing.T, o *Options) (r *testDriver, move func(i, j int)) {
	servers := testbed.RedisNodes(t, 3)
	var targets [3]atomic.Int32
	var resets []func()
	r = open(t, servers, testbed.Addrs(servers), o, func(o *redis.Options) {
		i := len(resets)
		targets[i].Store(int32(i))
		p := faultproxy.NewDialer()
		t.Cleanup(func() { _ = p.Close() })
		resets = append(resets, p.Reset)
		o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return p.Dial(ctx, network, servers[targets[i].Load()].Addr())
		}
	})
	r.warmUp()
	return r, func(i, j int) {
		r.group.Wait()
		targets[i].Store(int32(j))
		resets[i]()
	}
}

// All addresses lead to the first server, long after the check.
func TestServerHasOneVote(t *testing.T) {
	r, move := openMovable(t, nil)
	held, other, ctx := r.mustAcquireOnAll("held"), r.mustAcquireOnAll("other"), t.Context()
	listing := r.newListing(r.layout.Locks(""))
	listing.names = []string{"held"} // as after a scan
	move(1, 0)
	move(2, 0)
	for _, c := range []struct {
		op   string
		call func() error
	}{
		{"Acquire", func() error { _, err := r.lock(request("free")).Acquire(ctx); return err }},
		{"Acquire of a held lock", func() error { _, err := r.lock(request("held")).Acquire(ctx); return err }},
		{"the second round", func() error {
			_, err := held.agree(ctx, &ballot{granted: r.nodes, counters: []uint64{held.Number, held.Number, held.Number}})
			return err
		}},
		{"Renew", func() error { return held.Renew(ctx) }},
		{"a pipeline of renewals", func() error { return r.RenewAll(ctx, []driver.Lock{held.lock, other.lock})[0] }},
		{"Marked", func() error { _, err := held.Marked(ctx); return err }},
		{"Mark", func() error { return held.Mark(ctx, time.Minute) }},
		{"Forget", func() error { _, err := r.Forget(ctx, "held"); return err }},
		{"Inspect", func() error { _, err := r.Inspect(ctx, "free"); return err }},
		{"Ping", func() error { return r.Ping(ctx) }},
		{"a page of a list", func() error { return listing.next(ctx, func(string, []redisnode.Value) {}) }},
		{"an empty list", func() error { _, _, err := r.Marks("none")(ctx); return err }},
		{"Release", func() error { return held.Release(ctx) }},
	} {
		if err := c.call(); !errors.Is(err, conn.ErrSameServer) || task.IsPermanent(err) {
			t.Errorf("%s: %v, want a temporary error that says that the nodes are one server", c.op, err)
		}
	}
	r.group.Wait()
	if n := strings.Count(fmt.Sprint(r.warnings), conn.ErrSameServer.Error()); n == 0 || n > len(r.nodes) {
		t.Errorf("warnings %q, want at most one for each node", r.warnings)
	}
}

// The grant of a free lock takes the run_id from the record of the quarantine, and the replies that follow from INFO.
func TestRecordNamesTheServer(t *testing.T) {
	r, move := openMovable(t, &Options{Quarantine: defaultQuarantine})
	eventually(t, "the quarantine is over", func() bool { _, err := r.lock(request(rand.Text())).Acquire(t.Context()); return err == nil })
	move(1, 0)
	move(2, 0)
	if _, err := r.lock(request("free")).Acquire(t.Context()); !errors.Is(err, conn.ErrSameServer) {
		t.Errorf("Acquire: %v, want an error that says that the nodes are one server", err)
	}
}

// Locks work as long as the addresses lead to a majority of the servers.
func TestAddressesMayMove(t *testing.T) {
	r, move := openMovable(t, nil)
	move(1, 0)
	r.useOnce("twice the first server")
	move(0, 1)
	r.mustAcquireOnAll("swapped")
}

// Locks work without INFO. If the check has found it forbidden, scripts do not try it.
func TestVotesWithoutInfo(t *testing.T) {
	t.Parallel()
	s, ctx := testbed.RedisNodes(t, 1, testbed.Own()), t.Context()
	login := func(o *redis.Options) { o.Username, o.Password = "app", "pw" }
	early, late := open(t, s, testbed.Addrs(s), nil, login), open(t, s, testbed.Addrs(s), nil, login)
	admin := early.raw[0]
	expect.NoError(t, admin.ACLSetUser(ctx, "app", "on", ">pw", "~*", "&*", "+@all").Err())
	early.warmUp()
	expect.NoError(t, admin.ACLSetUser(ctx, "app", "-info").Err())
	early.useOnce("forbidden after the check")

	late.warmUp()
	expect.NoError(t, admin.ACLLogReset(ctx).Err())
	late.useOnce("forbidden before the check")
	if log, err := admin.Do(ctx, "ACL", "LOG").Slice(); len(log) > 0 || err != nil {
		t.Errorf("ACL LOG: %v, %v", log, err)
	}
}

// One run_id stands for all replies of a pipeline, so go-redis must not put them together from two connections.
func TestPipelineIsRepeatedOnlyAsAWhole(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	c := redis.NewClient(&redis.Options{Addr: testbed.Redis(t).Addr()})
	defer c.Close()

	t.Run("the connection breaks after the first replies", func(t *testing.T) {
		p := c.Pipeline()
		broken := p.ClientID(ctx)
		_, _ = p.Exec(ctx)
		first, _, last := p.ClientID(ctx), p.Do(ctx, "CLIENT", "KILL", "ID", broken.Val(), "SKIPME", "no"), p.ClientID(ctx)
		if _, err := p.Exec(ctx); err != nil || first.Val() != last.Val() || last.Val() == broken.Val() {
			t.Errorf("replies from the connections %d and %d, after %d broke: %v", first.Val(), last.Val(), broken.Val(), err)
		}
	})

	t.Run("one reply asks for a retry", func(t *testing.T) {
		const script = `redis.call('INCR', KEYS[1]) return ARGV[1] == '1' and redis.error_reply('READONLY try again') or 0`
		keys := []string{testbed.Name(t) + "-first", testbed.Name(t) + "-last"}
		defer c.Del(ctx, keys...)
		for _, failing := range keys {
			p := c.Pipeline()
			for _, key := range keys {
				p.Eval(ctx, script, []string{key}, key == failing)
			}
			_, err := p.Exec(ctx)
			if first, last := c.Get(ctx, keys[0]).Val(), c.Get(ctx, keys[1]).Val(); first != last || !redis.HasErrorPrefix(err, "READONLY") {
				t.Errorf("the commands have run %s and %s times: %v", first, last, err)
			}
		}
	})
}
