//go:build deployments

package deployments

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
)

// These tests make a server replay the removal of directories over a snapshot that has their next nodes.
// They need a version that then hides nodes, in DISTLOCK_ZOOKEEPER_CLASSPATH. See docs/deploying/zookeeper.md.

// A replayBed is an ensemble of which one member will replay its log.
type replayBed struct {
	*testing.T
	leader, damaged *testbed.Server // the same if there is only one
	healthy         *testbed.Server // the other follower, if there are three
}

// newReplayBed starts servers that remove empty directories at this interval, in milliseconds.
func newReplayBed(t *testing.T, servers int, interval string) replayBed {
	t.Helper()
	t.Setenv("JAVA_TOOL_OPTIONS", "-Dznode.container.checkIntervalMs="+interval)
	cluster := testbed.ZooKeeper(t, servers, testbed.Own(), testbed.Direct(), testbed.ZooKeeperSample(),
		testbed.ZooKeeperConfig("snapCount=1000", "maxSessionTimeout=120000"))
	b := replayBed{T: t, leader: cluster.Leader(t), damaged: cluster.Leader(t)}
	for _, s := range cluster.Servers() {
		if s != b.leader {
			b.healthy, b.damaged = b.damaged, s
		}
	}
	return b
}

func (b replayBed) client(addr string) *distlock.Client {
	return openURL(b, "zookeeper://"+addr, distlock.WithTTL(2*time.Minute))
}

func (b replayBed) lock(c *distlock.Client, name string, opts ...distlock.LockOption) *distlock.Lock {
	b.Helper()
	l, err := c.Lock(b.Context(), name, opts...)
	must(b, err)
	return l
}

// raw calls f with a new connection to the damaged member.
func (b replayBed) raw(f func(*zk.Conn)) {
	c := connectZooKeeper(b, b.damaged.Addr())
	defer c.Close()
	f(c)
}

// waitEmpty waits until the server has removed all directories in dir, but not dir itself.
func (b replayBed) waitEmpty(dir string) {
	b.raw(func(c *zk.Conn) {
		eventually(b, "the server removes the directories in "+dir, func() bool {
			children, _, err := c.Children(dir)
			must(b, err)
			return len(children) == 0
		})
	})
}

// snapshot makes the damaged member write a snapshot. replay restarts it from there, and skips the rest of
// the test unless that hides a node that has no protection.
func (b replayBed) snapshot() (replay func()) {
	var restart func()
	control := "/" + testbed.Name(b)
	b.raw(func(c *zk.Conn) {
		create := func(path string) *zk.CreateRequest {
			return &zk.CreateRequest{Path: path, Acl: zk.WorldACL(zk.PermAll)}
		}
		_, err := c.Multi(create(control), &zk.DeleteRequest{Path: control}, create(control), create(control+"/node"))
		must(b, err)
		restart = b.damaged.SlowZooKeeperSnapshot(b, func() {
			_, err := c.Set(control, nil, -1)
			must(b, err)
		})
	})
	return func() {
		restart()
		b.raw(func(c *zk.Conn) {
			children, _, err := c.Children(control)
			if must(b, err); len(children) > 0 {
				b.Skipf("%s hides no nodes", b.damaged.ZooKeeperVersion(b))
			}
		})
	}
}

func (b replayBed) mustExclude(rival *distlock.Client, held *distlock.Lock) {
	b.Helper()
	switch _, err := rival.TryLock(b.Context(), held.Name()); {
	case held.Err() != nil:
		b.Error(held.Err())
	case err == nil:
		b.Errorf("two holders at once of %q", held.Name())
	case !errors.Is(err, distlock.ErrHeld):
		b.Error(err)
	}
}

func TestZooKeeperReplay(t *testing.T) {
	t.Run("one server", func(t *testing.T) { testReplay(newReplayBed(t, 1, "200")) })
	t.Run("one follower", func(t *testing.T) { testReplay(newReplayBed(t, 3, "200")) })
}

func testReplay(b replayBed) {
	ctx, c, proxy := b.Context(), b.client(b.leader.Addr()), b.damaged.Proxy(b)
	runJob := func(c *distlock.Client) bool {
		ran, err := distlock.Once(ctx, c, "job", time.Hour, func(context.Context, *distlock.Lock) error { return nil })
		must(b, err)
		return ran
	}
	for _, name := range []string{"first", "reader", "later"} {
		must(b, b.lock(c, name).Unlock())
	}
	runJob(c)
	_, err := c.Forget(ctx, "job")
	must(b, err)
	b.waitEmpty("/distlock/locks")
	b.waitEmpty("/distlock/done")

	runJob(c)
	first, reader := b.lock(c, "first"), b.lock(c, "reader", distlock.Shared())
	earlier := b.lock(c, "later", distlock.Shared())
	later := b.lock(b.client(proxy.Addr()), "later", distlock.Shared())
	replay := b.snapshot()
	rival, entered := b.client(b.damaged.Addr()), make(chan error, 1)
	go func() {
		_, err := rival.Lock(ctx, "later")
		entered <- err
	}()
	eventually(b, "the waiter is in the queue", func() bool {
		info, err := c.Inspect(ctx, "later")
		return err == nil && info.Waiters == 1
	})
	must(b, earlier.Unlock())
	proxy.Refuse() // so that the waiter is back before the holder
	replay()

	if runJob(rival) {
		b.Error("the job has run twice")
	}
	b.mustExclude(rival, first)
	b.mustExclude(rival, reader)
	if must(b, later.Err()); len(entered) > 0 {
		must(b, <-entered)
		b.Fatal("two holders at once: a waiter has passed the hidden node")
	}
	proxy.Heal()
	eventually(b, "the holder of the hidden node loses its lock", func() bool { return later.Err() != nil })
	eventually(b, "the waiter gets the lock", func() bool { return len(entered) > 0 })
	must(b, <-entered)
}

// As the leader, the damaged member removes the seemingly empty directory on all servers.
func TestZooKeeperReplayThenElection(t *testing.T) {
	b := newReplayBed(t, 3, "12000") // the holder reconnects before the removal
	c := b.client(b.healthy.Addr())
	must(t, b.lock(c, "a").Unlock())
	b.waitEmpty("/distlock/locks")
	earlier, held := b.lock(c, "a", distlock.Shared()), b.lock(c, "a", distlock.Shared())
	must(t, earlier.Unlock())
	b.snapshot()()
	b.mustExclude(b.client(b.healthy.Addr()), held)
	b.leader.Stop(t) // of two members with the same log, the one with the higher ID wins
	eventually(t, "the holder loses its lock", func() bool { return held.Err() != nil })
	if !strings.Contains(held.Err().Error(), "hides") {
		t.Errorf("the lock is lost for another reason: %v", held.Err())
	}
}

// With the settings that docs/deploying/zookeeper.md gives, not even a later node is hidden.
func TestZooKeeperReplayWithKeptDirectories(t *testing.T) {
	b := newReplayBed(t, 3, "2147483647")
	b.snapshot()() // other versions skip the test before the long wait
	c := b.client(b.leader.Addr())
	must(t, b.lock(c, "a").Unlock())
	time.Sleep(65 * time.Second) // by default, the directory would be gone after a minute
	must(t, b.lock(c, "a").Unlock())
	held := b.lock(c, "a")
	b.snapshot()()
	b.mustExclude(b.client(b.damaged.Addr()), held)
}
