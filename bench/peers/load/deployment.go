package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"example.com/distlock"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/lib/core/quarantine"
	"example.com/distlock/internal/lib/serverurl"
	_ "example.com/distlock/pgbackend" // registers its URLs
)

// A deployment is a backend's replicated servers with passwords and TLS, set up as docs/deploying recommends.
type deployment struct {
	url        string
	busyParams string              // added to url for a Client that makes many calls
	shards     [][]*testbed.Server // only a Redis Cluster has more than one
	downtime   time.Duration       // after a failover, until the servers grant locks again

	// leader returns the server of a shard whose failure matters most.
	leader func(ctx context.Context, shard []*testbed.Server) (*testbed.Server, error)
	// handOver makes a planned failover. If it is nil, the leader is restarted.
	handOver func(ctx context.Context, leader, follower *testbed.Server) error
	// promote replaces a leader that is switched off. It is nil if the servers do that themselves.
	promote func(ctx context.Context, follower *testbed.Server) error
	// logins returns their number so far. It is nil unless the servers count them.
	logins func(context.Context) (float64, error)
	// allowance returns what an incident may add for each Client of a fleet. It is nil if that is always the usual.
	allowance func(incident) demand
	// One of the spares may fail together with the leader.
	spares []*testbed.Server

	off sync.Map // has the addresses of the servers that are switched off
}

var deployments = map[string]func(context.Context, *testbed.Bed) (*deployment, error){
	"redis": deploySentinel, "redis+cluster": deployCluster, "redlock": deployRedlock,
	"zookeeper": deployZooKeeper, "etcd": deployEtcd, "postgres": deployPostgres,
}

const (
	defaultTTL         = 30 * time.Second                        // of distlock.Open
	pauseAfterFailover = quarantine.Default + quarantine.Overlap // on Redis and PostgreSQL
)

var password = rand.Text()

func secureURL(scheme, user string, servers []*testbed.Server) string {
	return fmt.Sprintf("%s://%s:%s@%s", scheme, user, password, strings.Join(testbed.Addrs(servers), ","))
}

func secureRedis(args ...string) []testbed.Option {
	return []testbed.Option{
		testbed.Own(), testbed.RedisTLS(), testbed.RedisPassword(password), testbed.DetectionTime(5 * time.Second), testbed.RedisArgs(args...),
	}
}

func deploySentinel(ctx context.Context, bed *testbed.Bed) (*deployment, error) {
	set, err := bed.RedisSentinel(ctx, secureRedis("--min-replicas-to-write", "1", "--min-replicas-max-lag", "2")...)
	if err != nil {
		return nil, err
	}
	return &deployment{
		url:       secureURL("rediss+sentinel", "", set.Sentinels()) + "/" + set.MasterName() + "?sentinel_password=" + password,
		shards:    [][]*testbed.Server{set.Servers()},
		downtime:  pauseAfterFailover,
		leader:    testbed.FindPrimary,
		handOver:  func(ctx context.Context, _, _ *testbed.Server) error { return set.StartFailover(ctx) },
		spares:    set.Sentinels(),
		allowance: func(in incident) demand { return sentinelAllowance(len(set.Sentinels()), in) },
	}, nil
}

func deployCluster(ctx context.Context, bed *testbed.Bed) (*deployment, error) {
	s, err := bed.RedisShards(ctx, 1, secureRedis("--cluster-require-full-coverage", "no")...) // or a dead shard would stop all
	if err != nil {
		return nil, err
	}
	return &deployment{
		url:      secureURL("rediss+cluster", "", s[:3]),
		shards:   [][]*testbed.Server{{s[0], s[3]}, {s[1], s[4]}, {s[2], s[5]}},
		downtime: pauseAfterFailover,
		leader:   testbed.FindPrimary,
		handOver: func(ctx context.Context, _, replica *testbed.Server) error { return replica.Fault().TakeOver(ctx) },
	}, nil
}

func deployRedlock(ctx context.Context, bed *testbed.Bed) (*deployment, error) {
	nodes, err := bed.RedisNodes(ctx, 5, secureRedis()...)
	if err != nil {
		return nil, err
	}
	return &deployment{
		url:    secureURL("redlocks", "", nodes),
		shards: [][]*testbed.Server{nodes},
		leader: func(_ context.Context, nodes []*testbed.Server) (*testbed.Server, error) { return nodes[0], nil },
		spares: nodes,
	}, nil
}

func deployZooKeeper(ctx context.Context, bed *testbed.Bed) (*deployment, error) {
	ensemble, err := bed.ZooKeeper(ctx, 3, testbed.ZooKeeperTLS(), testbed.Durable(), testbed.QuickJIT(), testbed.Tick(2*time.Second))
	if err != nil {
		return nil, err
	}
	return quorum("zookeepers", ensemble, zooKeeperAllowance), nil
}

func deployEtcd(ctx context.Context, bed *testbed.Bed) (*deployment, error) {
	cluster, err := bed.Etcd(ctx, 3, testbed.EtcdMutualTLS(), testbed.Durable())
	if err != nil {
		return nil, err
	}
	d := quorum("etcds", cluster, etcdAllowance)
	byProcess := map[int]float64{} // keeps the counts of members that were restarted or switched off
	d.logins = func(ctx context.Context) (sum float64, err error) {
		for _, s := range d.running(cluster.Servers()) {
			if byProcess[s.PID()], err = s.EtcdLogins(ctx); err != nil {
				return 0, err
			}
		}
		for _, n := range byProcess {
			sum += n
		}
		return sum, nil
	}
	t, _, err := d.target(ctx, "")
	if err != nil {
		return nil, err
	}
	admin, err := target.OpenEtcd(ctx, t)
	if err != nil {
		return nil, err
	}
	_, addErr := admin.Client.UserAdd(ctx, "root", password)
	_, grantErr := admin.Client.UserGrantRole(ctx, "root", "root")
	_, enableErr := admin.Client.AuthEnable(ctx)
	return d, errors.Join(addErr, grantErr, enableErr, admin.Close())
}

func quorum(scheme string, c *testbed.Cluster, allowance func(servers int, in incident) demand) *deployment {
	return &deployment{
		url:       secureURL(scheme, "root", c.Servers()),
		shards:    [][]*testbed.Server{c.Servers()},
		leader:    func(ctx context.Context, _ []*testbed.Server) (*testbed.Server, error) { return c.FindLeader(ctx) },
		allowance: func(in incident) demand { return allowance(len(c.Servers()), in) },
	}
}

func deployPostgres(ctx context.Context, bed *testbed.Bed) (*deployment, error) {
	primary, err := bed.Postgres(ctx, testbed.Durable(), testbed.PostgresTLS(),
		testbed.PostgresSettings("max_connections=1000", "synchronous_standby_names="+testbed.StandbyName))
	if err != nil {
		return nil, err
	}
	standby, err := bed.PostgresStandby(ctx, primary)
	if err != nil {
		return nil, err
	}
	promote := func(ctx context.Context, standby *testbed.Server) error {
		primary = standby
		return standby.Fault().Promote(ctx)
	}
	return &deployment{
		url:        strings.Replace(primary.PostgresURL(), primary.Addr(), primary.Addr()+","+standby.Addr(), 1),
		busyParams: "&pool_max_conns=32", // each request occupies a connection for a round trip
		shards:     [][]*testbed.Server{{primary, standby}},
		downtime:   pauseAfterFailover,
		leader:     func(context.Context, []*testbed.Server) (*testbed.Server, error) { return primary, nil },
		promote:    promote,
		allowance:  func(incident) demand { return postgresAllowance(2) },
		handOver: func(ctx context.Context, old, next *testbed.Server) error {
			return errors.Join(old.Fault().Stop(ctx), promote(ctx, next), old.Fault().Follow(ctx, next), commitSynchronously(ctx, next))
		},
	}, nil
}

// commitSynchronously makes a promoted server wait for its standby.
func commitSynchronously(ctx context.Context, primary *testbed.Server) error {
	conn, err := pgx.Connect(ctx, primary.PostgresURL())
	if err != nil {
		return err
	}
	_, resetErr := conn.Exec(ctx, "ALTER SYSTEM RESET synchronous_standby_names")
	_, reloadErr := conn.Exec(ctx, "SELECT pg_reload_conf()")
	return errors.Join(resetErr, reloadErr, conn.Close(ctx))
}

// target returns a new target for d, and the dialer of its Clients.
func (d *deployment) target(ctx context.Context, params string) (*target.Target, *dialer, error) {
	u, err := serverurl.Parse(d.url + params)
	if err != nil {
		return nil, nil, err
	}
	if u.TLS != nil {
		u.TLS = d.shards[0][0].TLSConfig()
	}
	t := target.New(u)
	if t.Backend == "redlock" { // Sentinel and Cluster never count as loopback
		if err := t.HideLoopback(ctx); err != nil {
			return nil, nil, err
		}
	}
	via := newDialer(t)
	via.isOff = d.isOff
	return t, via, nil
}

// openClient returns a Client with the TTL that distlock.Open would give it.
func openClient(ctx context.Context, t *target.Target) (*distlock.Client, error) {
	return t.Dial(ctx, distlock.WithTTL(cmp.Or(t.URL.TTL, defaultTTL)))
}

// awaitGrants waits until c gets so many new locks that each shard has probably granted one.
func awaitGrants(ctx context.Context, c *distlock.Client) error {
	for range 30 {
		if err := distlock.Do(ctx, c, newName(), noWork, distlock.WithWait(90*time.Second)); err != nil {
			return fmt.Errorf("waiting for the servers to grant locks: %w", err)
		}
	}
	return nil
}
