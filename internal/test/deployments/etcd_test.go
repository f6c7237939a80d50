//go:build deployments

package deployments

import (
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"example.com/distlock"
	"example.com/distlock/etcdbackend"
	"example.com/distlock/internal/harness/testbed"
)

// etcdPrefix is the backend's default.
const etcdPrefix = "distlock/"

// etcdSetup says how a deployment of etcdbackend differs from the simplest one.
type etcdSetup struct {
	program program
	login   etcdLogin
	args    []string

	balanced bool // clients know only the address of a load balancer

	// history is what has happened to the cluster before the tests begin. It may be nil.
	history func(etcdDeployment, testing.TB)
}

// etcdDeployment is etcdbackend on three members with etcd's default timing.
type etcdDeployment struct {
	quorum
	login etcdLogin
	root  *clientv3.Client
}

func etcd(setup etcdSetup) func(*testing.T, ...testbed.Option) deployment {
	return func(t *testing.T, opts ...testbed.Option) deployment { return setup.start(t, opts...) }
}

func (s etcdSetup) start(t *testing.T, more ...testbed.Option) etcdDeployment {
	opts := []testbed.Option{testbed.EtcdProgram(s.program.path(t)), testbed.EtcdArgs(s.args...)}
	if s.login == byCertificate {
		opts = append(opts, testbed.EtcdMutualTLS())
	}
	if s.balanced {
		opts = append(opts, testbed.Zones())
	}
	d := etcdDeployment{caps: capabilities(t, "etcd"), cluster: testbed.Etcd(t, members, quorumOptions(opts, more)...), login: s.login}
	if s.login != anonymous {
		d.enableAuth(t)
	}
	d.root = connectEtcd(t, d.config(rootUser))
	if s.history != nil {
		s.history(d, t)
	}
	if s.balanced {
		d.addBalancer(t)
	}
	return d
}

// config returns the settings that the documentation recommends.
func (d etcdDeployment) config(u user) clientv3.Config {
	config := clientv3.Config{Endpoints: testbed.Addrs(d.entrances()), DialKeepAliveTime: 5 * time.Second, DialKeepAliveTimeout: 5 * time.Second}
	switch d.login {
	case byPassword:
		config.Username, config.Password = u.name, u.password
		config.TLS = d.cluster.Servers()[0].TLSConfig()
	case byCertificate:
		config.TLS = d.cluster.Servers()[0].UserTLSConfig(u.name)
	}
	return config
}

// connectEtcd returns a client that closes at the end of the test.
func connectEtcd(t testing.TB, config clientv3.Config) *clientv3.Client {
	t.Helper()
	config.Logger = zap.NewNop()
	cli, err := clientv3.New(config)
	must(t, err)
	t.Cleanup(func() { _ = cli.Close() })
	return cli
}

// openEtcd returns a Client with the default prefix. It closes at the end of the test.
func openEtcd(t testing.TB, config clientv3.Config, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	c, err := etcdbackend.New(connectEtcd(t, config), nil, opts...)
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func (d etcdDeployment) open(t testing.TB, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	return openURL(t, d.url(t), opts...)
}

func (d etcdDeployment) url(t testing.TB) string {
	var login user
	if d.login == byPassword {
		login = appUser
	}
	return address{scheme: "etcd", hosts: testbed.Addrs(d.entrances())}.url(t, login, d.cluster.Servers()[0])
}

func (d etcdDeployment) version(t testing.TB) string {
	status, err := d.root.Status(t.Context(), d.cluster.Addrs()[0])
	must(t, err)
	return "etcd " + status.Version
}

func (d etcdDeployment) failovers() []failover {
	// A request waits half a second for each member that does not answer. A waiter on such a member
	// notices a release two seconds late.
	l := limits{firstCall: 3 * time.Second, hotPause: 5 * time.Second, handOver: 4 * time.Second}
	return append([]failover{d.rollingRestart(l), d.freeze("frozen-leader", l, d.cluster.Leader)}, d.balancerFaults(l)...)
}
