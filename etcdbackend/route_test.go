package etcdbackend

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"example.com/distlock"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// balance makes a client's connections go to these addresses, one each, and all later ones to the last. It
// stands for a load balancer whose choices the test needs to know. internal/test/deployments has a real one.
// With a password, the first connection is that of the client, and the second that of the driver.
func balance(addrs ...string) func(*clientv3.Config) {
	var dialed atomic.Int32
	return func(cfg *clientv3.Config) {
		cfg.DialOptions = append(cfg.DialOptions, grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addrs[min(int(dialed.Add(1)), len(addrs))-1])
		}))
	}
}

// The client has other users. They keep its connection, and the driver returns to its first one.
func TestOneAddressFallsSilent(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, root := withAuth(t)
	first, later := c.Servers()[0].Proxy(t), c.Servers()[0].Proxy(t)
	r := newDriver(t, []string{first.Addr()}, "x/", as("u"), balance(first.Addr(), first.Addr(), later.Addr())).withoutPolls().withTimeouts()
	r.conn.ReturnInterval = firstTimeout / 5
	r.open(long)
	ahead := newRigOn(t, c.Addrs(), "x/", as("u")).take("awaited")
	w := r.queue("awaited")
	waiting(t, w)
	events := r.cli.Watch(bounded(t), "x/theirs", clientv3.WithCreatedNotify())
	<-events

	first.Cut()
	if _, err := r.Renew(bounded(t)); err != nil {
		t.Fatal(err)
	}
	release(t, ahead)
	granted(t, w, soon)
	later.Reset()
	r.take("a")

	first.Heal()
	eventually(t, soon, "the driver closes its connection", func() bool { return later.Stats().Open == 0 })
	r.take("b")
	if _, err := root.Put(bounded(t), "x/theirs", ""); err != nil {
		t.Fatal(err)
	}
	if e := <-events; len(e.Events) != 1 || first.Stats().Conns != 2 {
		t.Errorf("another user's watch returns %+v after %d connections; want the event, and two", e, first.Stats().Conns)
	}
}

// Behind a load balancer, the audit's own connection may be the only one that has reached a bad member.
func TestAuditOfOneAddress(t *testing.T) {
	t.Parallel()
	good := testbed.Etcd(t, 1).Addrs()[0]
	r := newRigOn(t, []string{good}, testbed.Name(t)+"/", balance(good, "127.0.0.1:1"))
	if findings := r.Audit(bounded(t), long); len(findings) != 1 || findings[0].Level != admin.Warning {
		t.Errorf("findings %+v, want one warning", findings)
	}
}

// A program's first connection may already be a bad one.
func TestFirstLoginOnAnotherConnection(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, _ := withAuth(t)
	px := c.Servers()[0].Proxy(t)
	px.SwallowReplies(1)
	client, err := distlock.Open(bounded(t), "etcd://u:pw@"+px.Addr()+"?prefix=x")
	if err != nil {
		t.Fatal(err)
	}
	if err := client.Ping(bounded(t)); err != nil {
		t.Error(err)
	}
	client.Close()
	eventually(t, soon, "all connections are closed", func() bool { return px.Stats().Open == 0 })
}

// gRPC would give the silent member every other request. TestEtcdShortTTLWithFrozenLeader in
// internal/test/deployments shows what that costs.
func TestSilentMemberIsAvoided(t *testing.T) {
	t.Parallel()
	p := newRig(t)
	silent := proxy(t, p.cli.Endpoints()[0])
	var timeouts atomic.Int32
	r := newRigOn(t, append(p.cli.Endpoints(), silent.Addr()), p.prefix, func(cfg *clientv3.Config) {
		cfg.DialOptions = append(cfg.DialOptions, grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			began := time.Now()
			err := invoke(ctx, method, req, reply, cc, opts...)
			if err != nil && time.Since(began) > firstTimeout/2 {
				timeouts.Add(1)
			}
			return err
		}))
	})
	eventually(t, soon, "both members are connected", func() bool { return silent.Stats().Conns > 0 })
	release(t, r.take("a"))
	silent.Cut()
	eventually(t, soon, "20 requests in a row avoid the silent member", func() bool {
		before := timeouts.Load()
		for range 10 {
			release(t, r.take("a"))
		}
		return timeouts.Load() == before
	})
}
