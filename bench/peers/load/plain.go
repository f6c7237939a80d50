package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/go-zookeeper/zk"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"example.com/distlock/bench/internal/workload"
	"example.com/distlock/internal/lib/redisnode"
	"example.com/distlock/internal/lib/serverurl"
)

// A lockFunc takes a lock that nobody holds.
type lockFunc func(ctx context.Context, name string) (unlock func(context.Context) error, err error)

// openPlain returns the plain recipe for d, which connects through u.Dial. The recipes of package workload would be no
// control, since they borrow the connections of distlock's drivers.
func openPlain(ctx context.Context, d *deployment, u *serverurl.URL) (lockFunc, error) {
	switch u.Scheme.Name {
	case "zookeeper":
		return plainZooKeeper(ctx, u)
	case "etcd":
		return plainEtcd(ctx, u)
	case "postgres":
		return plainPostgres(ctx, u, d.url+d.busyParams)
	}
	return plainRedis(u), nil
}

func dialTLS(ctx context.Context, u *serverurl.URL, addr string) (net.Conn, error) {
	conn, err := u.Dial(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	return u.Secure(ctx, conn, addr)
}

// plainRedis lets redsync send SET NX PX and a compare-and-delete. On Redlock, it waits only for a majority.
func plainRedis(u *serverurl.URL) lockFunc {
	groups := [][]string{u.Hosts}
	if u.Scheme.Name == "redlock" {
		groups = slices.Collect(slices.Chunk(u.Hosts, 1))
	}
	var nodes []redsyncredis.Pool
	for _, addrs := range groups {
		nodes = append(nodes, goredis.NewPool(redis.NewUniversalClient(&redis.UniversalOptions{
			Addrs: addrs, MasterName: u.Path, Password: password, SentinelPassword: password,
			Dialer: func(ctx context.Context, _, addr string) (net.Conn, error) { return dialTLS(ctx, u, addr) },
			// Only this tells a Cluster's client to use the TLS ports in the reply to CLUSTER SHARDS.
			TLSConfig: u.TLS,
			// The default of ten for each core is too small for a slow network, and its failures would excuse distlock's.
			PoolSize: 2 * serviceRate,
		})))
	}
	locks := redsync.New(nodes...)
	return func(ctx context.Context, name string) (func(context.Context) error, error) {
		key := fmt.Sprintf("plain:{%d}:%s", redisnode.Bucket(name), name) // on the same shard as distlock's
		// The factor leaves the timeout to ctx.
		m := locks.NewMutex(key, redsync.WithExpiry(cmp.Or(u.TTL, defaultTTL)), redsync.WithFailFast(true), redsync.WithTimeoutFactor(1))
		return func(ctx context.Context) error {
			_, err := m.UnlockContext(ctx)
			return err
		}, m.TryLockContext(ctx)
	}
}

func plainZooKeeper(ctx context.Context, u *serverurl.URL) (lockFunc, error) {
	c, err := workload.ConnectZooKeeper(u.Hosts, defaultTTL, func(ctx context.Context, addr string) (net.Conn, error) {
		return dialTLS(ctx, u, addr)
	})
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, c.Close) // its calls take no context
	return func(_ context.Context, name string) (func(context.Context) error, error) {
		l := zk.NewLock(c, "/"+name, zk.WorldACL(zk.PermAll))
		return func(context.Context) error { return l.Unlock() }, l.Lock()
	}, nil
}

func plainEtcd(ctx context.Context, u *serverurl.URL) (lockFunc, error) {
	dial := func(ctx context.Context, addr string) (net.Conn, error) { return u.Dial(ctx, "tcp", addr) }
	c, err := clientv3.New(clientv3.Config{
		Context: ctx, Endpoints: u.Hosts, TLS: u.TLS, Username: u.User, Password: password, Logger: zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)},
		// Without keepalives, the client would never leave a member that has lost power.
		DialKeepAliveTime: 5 * time.Second, DialKeepAliveTimeout: 5 * time.Second,
	})
	if err != nil {
		return nil, err
	}
	session, err := concurrency.NewSession(c)
	return func(ctx context.Context, name string) (func(context.Context) error, error) {
		m := concurrency.NewMutex(session, "plain/"+name)
		return m.Unlock, m.Lock(ctx)
	}, err
}

func plainPostgres(ctx context.Context, u *serverurl.URL, url string) (lockFunc, error) {
	config, err := pgxpool.ParseConfig(url + "&target_session_attrs=read-write&connect_timeout=2") // to follow a failover
	if err != nil {
		return nil, err
	}
	config.ConnConfig.DialFunc = u.Dial
	// By default, pgx closes a connection as soon as its caller gives up. On a busy machine, the logins that replace
	// those connections starve the server, and the Client, which shares it, would fail through no fault of its own.
	config.ConnConfig.BuildContextWatcherHandler = func(c *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.DeadlineContextWatcherHandler{Conn: c.Conn(), DeadlineDelay: maxRelease}
	}
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	_, err = pool.Exec(ctx, "CREATE TABLE plain_locks (name text PRIMARY KEY, owner text)")
	return func(ctx context.Context, name string) (func(context.Context) error, error) {
		owner := rand.Text()
		_, err := pool.Exec(ctx, "INSERT INTO plain_locks VALUES ($1, $2)", name, owner)
		return func(ctx context.Context) error {
			_, err := pool.Exec(ctx, "DELETE FROM plain_locks WHERE name = $1 AND owner = $2", name, owner)
			return err
		}, err
	}, err
}
