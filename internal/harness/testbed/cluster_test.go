package testbed_test

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

// eventually waits until ok returns true, and returns how long that took. After the time
// within, it fails the test.
func eventually(t *testing.T, within time.Duration, what string, ok func() bool) time.Duration {
	t.Helper()
	start := time.Now()
	expect.Within(within, 50*time.Millisecond)(t, what, ok)
	return time.Since(start)
}

func TestRedisPair(t *testing.T) {
	t.Parallel()
	primary, replica := testbed.RedisPair(t, testbed.Own())
	p, r := redisClient(t, primary.Addr()), redisClient(t, replica.Addr())
	ctx := t.Context()
	has := func(key string) func() bool {
		return func() bool { return r.Exists(ctx, key).Val() == 1 }
	}
	if err := p.Set(ctx, "a", "v", 0).Err(); err != nil {
		t.Fatal(err)
	}
	eventually(t, time.Minute, "the replica has the key", has("a"))

	replica.Link().Cut()
	if err := p.Set(ctx, "b", "v", 0).Err(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(300 * time.Millisecond) // replication would need less time
	if has("b")() {
		t.Error("the replica received a write during the cut")
	}
	replica.Link().Heal()
	eventually(t, time.Minute, "the replica has the key after Heal", has("b"))

	replica.Promote(t)
	if err := r.Set(ctx, "c", "v", 0).Err(); err != nil {
		t.Errorf("write to the promoted replica: %v", err)
	}
}

func TestZooKeeperEnsemble(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := testbed.ZooKeeper(t, 3, testbed.Own())
	leader := c.Leader(t)
	others := without(c.Servers(), leader)
	name := "/" + testbed.Name(t)

	direct := zkConn(t, []string{leader.Addr()})
	checkDelay(t, c, func() error {
		_, err := direct.Set("/", nil, -1)
		return err
	})
	direct.Close()

	heal := c.Cut(t, leader)
	var next *testbed.Server
	took := eventually(t, 30*time.Second, "a new leader among the others", func() bool {
		next = leaderOf(t, others, func(ctx context.Context, s *testbed.Server) bool { return zkMode(ctx, s) == "leader" })
		return next != nil
	})
	t.Logf("new leader %v after the cut", took)
	conn := zkConn(t, []string{others[0].Addr(), others[1].Addr()})
	if _, err := conn.Create(name, []byte("v"), 0, zk.WorldACL(zk.PermAll)); err != nil {
		t.Fatalf("write to the majority: %v", err)
	}
	eventually(t, 15*time.Second, "the old leader stops serving", func() bool { return zkMode(t.Context(), leader) == "" })
	// The isolated member must not reach the others by another way.
	for deadline := time.Now().Add(3 * time.Second); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		if mode := zkMode(t.Context(), leader); mode != "" {
			t.Fatalf("the isolated member is %s", mode)
		}
	}

	heal()
	took = eventually(t, 30*time.Second, "the old leader rejoins the ensemble", func() bool { return zkMode(t.Context(), leader) == "follower" })
	t.Logf("follower again %v after Heal", took)
	back := zkConn(t, []string{leader.Addr()})
	if _, err := back.Sync(name); err != nil {
		t.Fatal(err)
	}
	if data, _, err := back.Get(name); string(data) != "v" {
		t.Errorf("the healed member reads %q, %v", data, err)
	}

	leader.Kill(t)
	leader.Restart(t, false)
	again := zkConn(t, []string{leader.Addr()})
	if data, _, err := again.Get(name); string(data) != "v" {
		t.Errorf("a member that restarted without data reads %q, %v", data, err)
	}
}

// checkDelay checks that a write at the leader takes one round trip to a follower.
func checkDelay(t *testing.T, c *testbed.Cluster, write func() error) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const d = 100 * time.Millisecond
	must(c.Delay(d))
	for _, s := range c.Servers() {
		c.Cut(t, s)() // healing a cut keeps the delay
	}
	eventually(t, 20*time.Second, "a write with only one delay in each direction", func() bool {
		start := time.Now()
		must(write())
		took := time.Since(start)
		if took < 2*d {
			t.Fatalf("a write took %v with a delay of %v", took, d)
		}
		return took < 3*d
	})
	must(c.Delay(0))
}

func without(all []*testbed.Server, one *testbed.Server) []*testbed.Server {
	var rest []*testbed.Server
	for _, s := range all {
		if s != one {
			rest = append(rest, s)
		}
	}
	return rest
}

func leaderOf(t *testing.T, servers []*testbed.Server, leads func(context.Context, *testbed.Server) bool) *testbed.Server {
	t.Helper()
	for _, s := range servers {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		ok := leads(ctx, s)
		cancel()
		if ok {
			return s
		}
	}
	return nil
}

func zkMode(ctx context.Context, s *testbed.Server) string {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var d net.Dialer
	conn, err := d.DialContext(ctx, "tcp", s.Addr())
	if err != nil {
		return ""
	}
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	if err := conn.SetDeadline(deadline); err != nil {
		return ""
	}
	if _, err := conn.Write([]byte("srvr")); err != nil {
		return ""
	}
	text, _ := io.ReadAll(conn) // after an error, the part that was read may suffice
	_, mode, _ := strings.Cut(string(text), "Mode: ")
	mode, _, _ = strings.Cut(mode, "\n")
	return mode
}

func TestEtcdCluster(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := testbed.Etcd(t, 3, testbed.Own())
	checkDelay(t, c, func() error { return etcdPut(t, []string{c.Leader(t).Addr()}, "delayed", 20*time.Second) })
	leader := c.Leader(t)
	others := without(c.Servers(), leader)
	addrs := []string{others[0].Addr(), others[1].Addr()}

	heal := c.Cut(t, leader)
	took := eventually(t, 20*time.Second, "a new leader among the others", func() bool {
		return leaderOf(t, others, etcdLeads) != nil
	})
	t.Logf("new leader %v after the cut", took)
	if err := etcdPut(t, addrs, "k", 20*time.Second); err != nil {
		t.Fatalf("write to the majority: %v", err)
	}
	if err := etcdPut(t, []string{leader.Addr()}, "other", time.Second); err == nil {
		t.Error("the isolated member committed a write")
	}
	st, err := etcdStatus(t.Context(), leader)
	if err != nil {
		t.Fatal(err)
	}
	if st.Leader != 0 && st.Leader != st.Header.MemberId {
		t.Error("the isolated member knows the new leader")
	}

	heal()
	start := time.Now()
	if err := etcdPut(t, []string{leader.Addr()}, "k2", 20*time.Second); err != nil {
		t.Fatalf("write through the healed member: %v", err)
	}
	t.Logf("the member writes again %v after Heal", time.Since(start))

	// Isolate a follower. Its messages go to the other members' proxies, which must stop
	// them, so the leader must stay the same. On a busy machine the leader may change for
	// another reason, so try several times.
	const tries = 5
	var follower *testbed.Server
	for try := 1; ; try++ {
		leader = c.Leader(t)
		follower = without(c.Servers(), leader)[0]
		heal = c.Cut(t, follower)
		eventually(t, 20*time.Second, "the isolated follower rejects writes", func() bool {
			return etcdPut(t, []string{follower.Addr()}, "k3", time.Second) != nil
		})
		stayed := c.Leader(t) == leader
		heal()
		if stayed {
			break
		}
		if try == tries {
			t.Fatalf("isolating a follower changed the leader %d times", tries)
		}
	}
	if err := follower.Fault().Restart(t.Context(), false); !errors.Is(err, testbed.ErrExited) {
		t.Errorf("restart without data: %v, want ErrExited", err)
	}
}

func etcdLeads(ctx context.Context, s *testbed.Server) bool {
	st, err := etcdStatus(ctx, s)
	return err == nil && st.Leader != 0 && st.Leader == st.Header.MemberId
}

func etcdStatus(ctx context.Context, s *testbed.Server) (*clientv3.StatusResponse, error) {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{s.Addr()}, Logger: zap.NewNop()})
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return client.Status(ctx, s.Addr())
}

func TestSharedEnsembles(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	z, e := testbed.ZooKeeper(t, 3), testbed.Etcd(t, 3)
	if len(z.Addrs()) != 3 || len(e.Addrs()) != 3 {
		t.Fatalf("members: %v, %v", z.Addrs(), e.Addrs())
	}
	if z != testbed.ZooKeeper(t, 3) {
		t.Error("a second call returned another ensemble")
	}
	if _, err := z.Isolate(z.Servers()[0]); err == nil {
		t.Error("Isolate works on a shared ensemble")
	}
	for _, c := range []*testbed.Cluster{z, e} {
		if err := c.Delay(time.Millisecond); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("Delay without proxies: %v, want ErrUnsupported", err)
		}
	}
}
