//go:build deployments

package deployments

import (
	"context"
	"crypto/rand"
	"io"
	"log"
	"math"
	"net"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock"
	"example.com/distlock/conformance"
	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/pathname"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/zkbackend"
)

// directZooKeeperHarness runs conformance cases on a deployment of zkbackend, without faults.
type directZooKeeperHarness struct {
	d    zooKeeperDeployment
	root string
}

// zooKeeperHarness adds faults, for which it needs Options.Dial. It is no Revoker, since ZooKeeper
// has no list of users.
type zooKeeperHarness struct {
	directZooKeeperHarness
	backendtest.Network
	sessions zooKeeperSessions
}

var (
	_ conformance.Expirer     = (*zooKeeperHarness)(nil)
	_ conformance.Partitioner = (*zooKeeperHarness)(nil)
	_ conformance.Delayer     = (*zooKeeperHarness)(nil)
	_ conformance.TTLer       = (*zooKeeperHarness)(nil)
)

func (d zooKeeperDeployment) harness(*testing.T) conformance.Harness {
	direct := directZooKeeperHarness{d: d, root: "/" + rand.Text()}
	if d.setup.oneName {
		return direct // with Options.Dial, the backend would not look up the name
	}
	return &zooKeeperHarness{directZooKeeperHarness: direct}
}

func (h directZooKeeperHarness) Capabilities() driver.Capabilities { return h.d.caps }

// TTL is two ticks, the shortest session timeout that the servers grant.
func (h directZooKeeperHarness) TTL() time.Duration { return 4 * time.Second }

func (h directZooKeeperHarness) NewClient(t testing.TB, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	c, err := zkbackend.New(h.d.servers, &zkbackend.Options{Root: h.root}, opts...)
	must(t, err)
	return c
}

// NewClient connects each Client through its own proxies.
func (h *zooKeeperHarness) NewClient(t testing.TB, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	r := newRoutes(t, h.d.entrances())
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		proxy, ok := r[addr]
		if !ok {
			return nil, &net.AddrError{Err: "not a member of the ensemble", Addr: addr}
		}
		conn, err := h.d.dial(ctx, network, proxy.Addr())
		if err != nil {
			return nil, err
		}
		return h.sessions.watch(conn), nil
	}
	c, err := zkbackend.New(h.d.servers, &zkbackend.Options{Root: h.root, Auth: h.d.auth, Dial: dial}, opts...)
	must(t, err)
	h.Add(c, r.proxies()...)
	return c
}

// Expire ends the holder's session.
func (h *zooKeeperHarness) Expire(t testing.TB, name string) {
	t.Helper()
	admin := h.d.admin(t)
	defer admin.Close()
	// This fails if the backend has ignored the chroot.
	dir := h.d.setup.chroot + h.root + "/locks/" + pathname.Escape(name)
	_, err := admin.Sync(dir)
	must(t, err)
	children, _, err := admin.Children(dir)
	must(t, err)
	holder, first := "", &zk.Stat{Czxid: math.MaxInt64}
	for _, child := range children {
		exists, stat, err := admin.Exists(dir + "/" + child)
		must(t, err)
		if exists && stat.Czxid < first.Czxid {
			holder, first = dir+"/"+child, stat
		}
	}
	if holder == "" { // on a busy machine, the lock may have expired by itself
		return
	}
	// The holder may take its session back between the two steps of end.
	eventually(t, "the holder's session ends", func() bool {
		conn, err := h.d.dial(t.Context(), "tcp", h.d.cluster.Leader(t).Addr())
		must(t, err)
		defer conn.Close()
		h.sessions.end(t, conn, first.EphemeralOwner, h.d.auth)
		exists, _, err := admin.Exists(holder)
		must(t, err)
		return !exists
	})
}

// connectZooKeeper returns a plain connection, which the caller must close.
func connectZooKeeper(t testing.TB, addrs ...string) *zk.Conn {
	t.Helper()
	conn, _, err := zk.Connect(addrs, defaultTTL, zk.WithLogger(log.New(io.Discard, "", 0)))
	must(t, err)
	return conn
}

// admin returns a connection with the identity of the Clients.
func (d zooKeeperDeployment) admin(t testing.TB) *zk.Conn {
	t.Helper()
	conn, _, err := zk.Connect([]string{d.cluster.Leader(t).Addr()}, defaultTTL, zk.WithLogger(log.New(io.Discard, "", 0)),
		zk.WithDialer(func(network, addr string, _ time.Duration) (net.Conn, error) {
			return d.dial(t.Context(), network, addr)
		}))
	must(t, err)
	for _, a := range d.auth {
		if err := conn.AddAuth(a.Scheme, a.Credentials); err != nil {
			conn.Close()
			t.Fatal(err)
		}
	}
	return conn
}
