//go:build deployments

package deployments

import (
	"context"
	"crypto/tls"
	"net"
	"strings"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/zkbackend"
)

// zooKeeperSetup says how a deployment of zkbackend differs from the simplest one.
type zooKeeperSetup struct {
	program program // default: the installed ZooKeeper

	secure  bool   // the servers accept only TLS, and only clients with a digest
	oneName bool   // clients know only a DNS name, which has the addresses of all members
	chroot  string // clients have one connection string, which ends with this path

	balanced bool // clients know only the address of a load balancer
}

// zooKeeperDeployment is zkbackend on three members with the settings of zoo_sample.cfg.
type zooKeeperDeployment struct {
	quorum
	setup   zooKeeperSetup
	servers []string // the argument of zkbackend.New
	auth    []zkbackend.Auth
}

func zooKeeper(setup zooKeeperSetup) func(*testing.T, ...testbed.Option) deployment {
	return func(t *testing.T, more ...testbed.Option) deployment {
		d := zooKeeperDeployment{setup: setup}
		// The optimizing compilers of a dozen new JVMs would keep a small machine busy.
		opts := []testbed.Option{testbed.ZooKeeperSample(), testbed.QuickJIT(), testbed.ZooKeeperClassPath(setup.program.path(t))}
		if setup.secure {
			opts = append(opts, testbed.ZooKeeperTLS(), testbed.ZooKeeperConfig("enforce.auth.enabled=true", "enforce.auth.schemes=digest"))
			d.auth = []zkbackend.Auth{{Scheme: "digest", Credentials: []byte(appUser.name + ":" + appUser.password)}}
		}
		if setup.oneName {
			opts = append(opts, testbed.ZooKeeperOnePort())
		}
		if setup.balanced {
			opts = append(opts, testbed.Zones())
		}
		d.quorum = quorum{caps: capabilities(t, "zookeeper"), ttl: zooKeeperTTL, cluster: testbed.ZooKeeper(t, members, quorumOptions(opts, more)...)}
		if setup.balanced {
			d.addBalancer(t)
		}
		d.servers = testbed.Addrs(d.entrances())
		if setup.oneName {
			d.servers = []string{publish(t, d.servers)}
		}
		if setup.chroot != "" {
			d.servers = []string{strings.Join(d.servers, ",") + setup.chroot}
		}
		return d
	}
}

// dial connects to a member, or to a proxy in front of it.
func (d zooKeeperDeployment) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if d.setup.secure {
		return (&tls.Dialer{Config: d.cluster.Servers()[0].TLSConfig()}).DialContext(ctx, network, addr)
	}
	return new(net.Dialer).DialContext(ctx, network, addr)
}

func (d zooKeeperDeployment) open(t testing.TB, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	return openURL(t, d.url(t), opts...)
}

func (d zooKeeperDeployment) url(t testing.TB) string {
	var login user
	if d.setup.secure {
		login = appUser
	}
	return address{scheme: "zookeeper", hosts: d.servers}.url(t, login, d.cluster.Servers()[0])
}

func (d zooKeeperDeployment) version(t testing.TB) string {
	return d.cluster.Servers()[0].ZooKeeperVersion(t)
}

func (d zooKeeperDeployment) failovers() []failover {
	// A Client waits a second for a member that does not answer, and longer once all have failed it.
	restart := limits{firstCall: 5 * time.Second, hotPause: 5 * time.Second, handOver: 2 * time.Second}
	frozen := limits{firstCall: 10 * time.Second, hotPause: 10 * time.Second, handOver: 5 * time.Second}
	all := []failover{d.rollingRestart(restart), d.freeze("frozen-leader", frozen, d.cluster.Leader)}
	if d.setup.oneName {
		// A dialer always tries this address first, and a frozen server still accepts connections.
		all = append(all, d.freeze("frozen-first-address", frozen, func(testing.TB) *testbed.Server { return d.cluster.Servers()[0] }))
	}
	balanced := frozen
	balanced.failedStarts = 2 // a call fails if the balancer sends all three of its connections to the silent server
	// A silent follower causes no election, so Unlock comes at once. The waiter notices the silence a second after its
	// next heartbeat, which may be 5 s away. Each connection that reaches the same follower costs another second.
	balanced.handOver = 9 * time.Second
	return append(all, d.balancerFaults(balanced)...)
}
