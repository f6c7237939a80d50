package workload

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"net"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
	"github.com/redis/go-redis/v9"
	"go.etcd.io/etcd/client/v3/concurrency"

	"example.com/distlock"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/zkbackend"
)

// A plainHold is a lock of a plain recipe. It has no token and no loss signal.
type plainHold struct{ unlock func() error }

func (*plainHold) Err() error      { return nil }
func (h *plainHold) Unlock() error { return h.unlock() }

// plain takes locks as the documentation of the server describes. It sends each request on its
// own, so its results are those of the server and not of distlock.
func plain(ctx context.Context, t *target.Target, ttl time.Duration) (locker, error) {
	switch t.Backend {
	case "zookeeper":
		return plainZooKeeper(ctx, t, ttl)
	case "etcd":
		return plainEtcd(ctx, t, ttl)
	}
	return plainRedis(ctx, t, ttl)
}

// vote sends a request to all nodes at once, waits for all replies, and reports whether a
// majority has said yes.
func vote(nodes target.RedisNodes, request func(redis.UniversalClient) (bool, error)) (bool, error) {
	if len(nodes) == 1 {
		return request(nodes[0])
	}
	votes, errs := make([]bool, len(nodes)), make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, n := range nodes {
		wg.Go(func() { votes[i], errs[i] = request(n) })
	}
	wg.Wait()
	yes := 0
	for _, v := range votes {
		if v {
			yes++
		}
	}
	return yes > len(nodes)/2, errors.Join(errs...)
}

// DeleteIfOwner is the release of the plain recipe on Redis. It returns 1 if it has deleted the key, and otherwise 0.
var DeleteIfOwner = redis.NewScript(`return redis.call("GET", KEYS[1]) == ARGV[1] and redis.call("DEL", KEYS[1]) or 0`)

// plainRedis locks with SET NX PX, and unlocks with a script that compares and deletes. On
// several nodes, it needs a majority.
func plainRedis(ctx context.Context, t *target.Target, ttl time.Duration) (locker, error) {
	nodes, err := target.OpenRaw[target.RedisNodes](ctx, t)
	if err != nil {
		return locker{}, err
	}
	try := func(ctx context.Context, key string) (hold, error) {
		ctx = context.WithoutCancel(ctx) // an abandoned SET would block the key for its TTL
		owner := rand.Text()
		release := func() (bool, error) {
			return vote(nodes.Client, func(n redis.UniversalClient) (bool, error) {
				return DeleteIfOwner.Run(ctx, n, []string{key}, owner).Bool()
			})
		}
		won, err := vote(nodes.Client, func(n redis.UniversalClient) (bool, error) { return n.SetNX(ctx, key, owner, ttl).Result() })
		if err == nil && !won && len(nodes.Client) > 1 {
			_, err = release() // the votes of a minority
		}
		switch {
		case err != nil:
			return nil, err
		case !won:
			return nil, distlock.ErrHeld
		}
		return &plainHold{func() error {
			released, err := release()
			if err == nil && !released {
				return fmt.Errorf("release %s: %w", key, distlock.ErrNotHeld)
			}
			return err
		}}, nil
	}
	lock := func(ctx context.Context, name string) (hold, error) {
		return poll(ctx, func() (hold, error) { return try(ctx, nodes.Prefix+name) })
	}
	return locker{lock, nodes.Close}, nil
}

// A zooKeeper is a session of the client library, and the ACL for its nodes.
type zooKeeper struct {
	*zk.Conn
	acl []zk.ACL
}

// ConnectZooKeeper returns a connection of the client library, for its lock. It logs nothing.
func ConnectZooKeeper(hosts []string, ttl time.Duration, dial func(ctx context.Context, addr string) (net.Conn, error)) (*zk.Conn, error) {
	c, _, err := zk.Connect(hosts, ttl, zk.WithLogger(log.New(io.Discard, "", 0)),
		zk.WithDialer(func(_, addr string, limit time.Duration) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(context.Background(), limit)
			defer cancel()
			return dial(ctx, addr)
		}))
	return c, err
}

// openZooKeeper connects to t's first server; see recipe.open.
func openZooKeeper(ctx context.Context, t *target.Target, ttl time.Duration) (r target.Raw[zooKeeper], err error) {
	options, err := target.OpenRaw[zkbackend.Options](ctx, t)
	if err != nil {
		return r, err
	}
	defer func() { _ = options.Close() }() // the result does not depend on it
	c, err := ConnectZooKeeper(t.URL.Hosts[:1], ttl, t.DialZooKeeper)
	if err != nil {
		return r, err
	}
	defer context.AfterFunc(ctx, c.Close)() // AddAuth takes no context
	for _, a := range options.Client.Auth {
		if err := c.AddAuth(a.Scheme, a.Credentials); err != nil {
			c.Close()
			return r, err
		}
	}
	return target.Raw[zooKeeper]{Client: zooKeeper{c, options.Client.ACL}, Prefix: options.Prefix, Close: func() error { c.Close(); return nil }}, nil
}

// plainZooKeeper uses the lock of the client library: an ephemeral sequential node, and a watch
// on its predecessor. That lock takes no context, but returns when its connection is closed.
func plainZooKeeper(ctx context.Context, t *target.Target, ttl time.Duration) (locker, error) {
	session, err := openZooKeeper(ctx, t, ttl)
	if err != nil {
		return locker{}, err
	}
	lock := func(_ context.Context, name string) (hold, error) {
		l := zk.NewLock(session.Client.Conn, session.Prefix+name, session.Client.acl)
		return &plainHold{l.Unlock}, l.Lock()
	}
	return locker{lock, session.Close}, nil
}

// plainEtcd uses the mutex of the client library, with one lease for all locks.
func plainEtcd(ctx context.Context, t *target.Target, ttl time.Duration) (locker, error) {
	etcd, err := target.OpenEtcd(ctx, t)
	if err != nil {
		return locker{}, err
	}
	c := etcd.Client
	seconds := int(math.Ceil(ttl.Seconds()))
	lease, err := c.Grant(ctx, int64(seconds)) // NewSession would wait for ever
	if err != nil {
		return locker{}, errors.Join(err, etcd.Close())
	}
	// With a given lease, the TTL of the session only limits the wait in its Close.
	session, err := concurrency.NewSession(c, concurrency.WithLease(lease.ID), concurrency.WithTTL(2))
	if err != nil {
		return locker{}, errors.Join(err, etcd.Close())
	}
	lock := func(ctx context.Context, name string) (hold, error) {
		m := concurrency.NewMutex(session, etcd.Prefix+name)
		return &plainHold{func() error {
			ctx, cancel := context.WithTimeout(c.Ctx(), ttl)
			defer cancel()
			return m.Unlock(ctx)
		}}, m.Lock(ctx)
	}
	return locker{lock, func() error { return errors.Join(session.Close(), etcd.Close()) }}, nil
}

// reading takes no lock. It only looks at the key of the plain recipe, with the
// server's default kind of read. That shows what a request costs if it writes nothing.
func reading(ctx context.Context, t *target.Target, ttl time.Duration) (locker, error) {
	nothing := &plainHold{func() error { return nil }}
	switch t.Backend {
	case "zookeeper":
		session, err := openZooKeeper(ctx, t, ttl)
		return locker{func(_ context.Context, name string) (hold, error) {
			// This is the recipe's own read, so the warm-up has had the JVM compile it.
			_, _, err := session.Client.Children(session.Prefix + name)
			return nothing, except(zk.ErrNoNode, err)
		}, session.Close}, err
	case "etcd":
		etcd, err := target.OpenEtcd(ctx, t)
		return locker{func(ctx context.Context, name string) (hold, error) {
			_, err := etcd.Client.Get(ctx, etcd.Prefix+name)
			return nothing, err
		}, etcd.Close}, err
	}
	nodes, err := target.OpenRaw[target.RedisNodes](ctx, t)
	return locker{func(ctx context.Context, name string) (hold, error) {
		// Unlike EXISTS, PTTL is among the ACL rules for locks.
		_, err := vote(nodes.Client, func(n redis.UniversalClient) (bool, error) { return true, n.PTTL(ctx, nodes.Prefix+name).Err() })
		return nothing, err
	}, nodes.Close}, err
}

// except returns err, unless it is the expected one.
func except(expected, err error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}
