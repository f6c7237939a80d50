package etcdbackend

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"

	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
)

// An outage refuses a client's connections. After a refusal, gRPC waits for an hour, as it waits
// for two minutes after a long outage.
type outage struct{ on atomic.Bool }

func (o *outage) install(cfg *clientv3.Config) {
	cfg.DialOptions = append(cfg.DialOptions,
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: time.Hour, MaxDelay: time.Hour, Multiplier: 1}}),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			if o.on.Load() {
				return nil, syscall.ECONNREFUSED
			}
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}))
}

func proxy(t *testing.T, addr string) *faultproxy.Proxy {
	t.Helper()
	px, err := faultproxy.New(addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { px.Close() })
	return px
}

// The client sends nothing during the outage. Its first call afterwards succeeds nevertheless.
func TestIdleClientReconnects(t *testing.T) {
	t.Parallel()
	px := proxy(t, testbed.Etcd(t, 1).Addrs()[0])
	o := &outage{}
	r := newDriver(t, []string{px.Addr()}, t.Name(), o.install)
	if err := r.Check(bounded(t)); err != nil {
		t.Fatal(err)
	}
	o.on.Store(true)
	px.Reset()
	eventually(t, soon, "gRPC pauses", func() bool { return r.cli.ActiveConnection().GetState() == connectivity.TransientFailure })
	o.on.Store(false)
	eventually(t, soon, "connected", func() bool { return r.cli.ActiveConnection().GetState() == connectivity.Ready })
	r.open(long)
}

func TestErrorSaysThatNoMemberIsConnected(t *testing.T) {
	t.Parallel()
	o := &outage{}
	o.on.Store(true)
	r := newDriver(t, testbed.Etcd(t, 1).Addrs(), t.Name(), o.install)
	eventually(t, soon, "the error names the cause", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		_, err := r.Inspect(ctx, "a")
		return strings.Contains(err.Error(), "no member can be reached")
	})
}

// distlock stops calling End after a TTL. But a cluster that comes back later starts the lease again.
func TestLeaseIsRevokedAfterLongOutage(t *testing.T) {
	t.Parallel()
	r, p, px := proxied(t)
	r.take("a")
	w := p.queue("a")
	px.Refuse()
	px.Reset()
	if err := r.End(bounded(t)); err == nil {
		t.Fatal("End has succeeded without a server")
	}
	px.Heal()
	granted(t, w, soon)
}
