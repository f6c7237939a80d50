package bench

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
	"github.com/redis/go-redis/v9"
	"go.etcd.io/etcd/client/v3/concurrency"

	"example.com/distlock"
)

// plainPrefix is the beginning of all keys and paths of the plain recipes.
const plainPrefix = "/distlock-bench"

// A plainHold is a lock of a plain recipe. It has no token and no loss signal.
type plainHold struct{ unlock func() error }

func (*plainHold) Err() error      { return nil }
func (h *plainHold) Unlock() error { return h.unlock() }

// plain takes locks as the documentation of the server describes. It sends each request on its
// own, so its results are those of the server and not of distlock.
func plain(ctx context.Context, t *target, ttl time.Duration) (locker, error) {
	switch t.backend {
	case "zookeeper":
		return plainZooKeeper(t, ttl)
	case "etcd":
		return plainEtcd(ctx, t, ttl)
	}
	return plainRedis(t, ttl), nil
}

// redisNodes are clients for the one server of Redis, or for the five of Redlock.
type redisNodes []*redis.Client

func (t *target) redisNodes() (nodes redisNodes) {
	for _, addr := range t.addrs {
		nodes = append(nodes, t.redis(addr))
	}
	return nodes
}

func (nodes redisNodes) close() (err error) {
	for _, n := range nodes {
		err = errors.Join(err, n.Close())
	}
	return err
}

// vote sends a request to all nodes at once, waits for all replies, and reports whether a
// majority has said yes.
func (nodes redisNodes) vote(request func(*redis.Client) (bool, error)) (bool, error) {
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

var deleteIfOwner = redis.NewScript(`return redis.call("GET", KEYS[1]) == ARGV[1] and redis.call("DEL", KEYS[1]) or 0`)

// plainRedis locks with SET NX PX, and unlocks with a script that compares and deletes. On
// several nodes, it needs a majority.
func plainRedis(t *target, ttl time.Duration) locker {
	nodes := t.redisNodes()
	try := func(ctx context.Context, key string) (hold, error) {
		ctx = context.WithoutCancel(ctx) // an abandoned SET would block the key for its TTL
		owner := rand.Text()
		release := func() (bool, error) {
			return nodes.vote(func(n *redis.Client) (bool, error) {
				return deleteIfOwner.Run(ctx, n, []string{key}, owner).Bool()
			})
		}
		won, err := nodes.vote(func(n *redis.Client) (bool, error) { return n.SetNX(ctx, key, owner, ttl).Result() })
		if err == nil && !won && len(nodes) > 1 {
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
		return poll(ctx, func() (hold, error) { return try(ctx, plainPrefix+"/"+name) })
	}
	return locker{lock, nodes.close}
}

func (t *target) zooKeeper(ttl time.Duration) (*zk.Conn, error) {
	c, _, err := zk.Connect(t.addrs, ttl, zk.WithLogger(log.New(io.Discard, "", 0)))
	return c, err
}

// plainZooKeeper uses the lock of the client library: an ephemeral sequential node, and a watch
// on its predecessor. That lock takes no context, but returns when its connection is closed.
func plainZooKeeper(t *target, ttl time.Duration) (locker, error) {
	c, err := t.zooKeeper(ttl)
	if err != nil {
		return locker{}, err
	}
	lock := func(_ context.Context, name string) (hold, error) {
		l := zk.NewLock(c, plainPrefix+"/"+name, zk.WorldACL(zk.PermAll))
		return &plainHold{l.Unlock}, l.Lock()
	}
	return locker{lock, func() error { c.Close(); return nil }}, nil
}

// removePlainNodes deletes the directories of plainZooKeeper, which would otherwise stay on an
// external ensemble for ever.
func (t *target) removePlainNodes(ttl time.Duration) error {
	c, err := t.zooKeeper(ttl)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.Sync(plainPrefix); err != nil { // this member may be behind
		return err
	}
	names, _, err := c.Children(plainPrefix)
	if errors.Is(err, zk.ErrNoNode) {
		return nil
	}
	for _, name := range names {
		if err == nil {
			err = c.Delete(plainPrefix+"/"+name, -1)
		}
	}
	if err != nil {
		return err
	}
	return c.Delete(plainPrefix, -1)
}

// plainEtcd uses the mutex of the client library, with one lease for all locks.
func plainEtcd(ctx context.Context, t *target, ttl time.Duration) (locker, error) {
	c, err := t.etcd()
	if err != nil {
		return locker{}, err
	}
	seconds := int(math.Ceil(ttl.Seconds()))
	lease, err := c.Grant(ctx, int64(seconds)) // NewSession would wait for ever
	if err != nil {
		return locker{}, errors.Join(err, c.Close())
	}
	// With a given lease, the TTL of the session only limits the wait in its Close.
	session, err := concurrency.NewSession(c, concurrency.WithLease(lease.ID), concurrency.WithTTL(2))
	if err != nil {
		return locker{}, errors.Join(err, c.Close())
	}
	lock := func(ctx context.Context, name string) (hold, error) {
		m := concurrency.NewMutex(session, plainPrefix+"/"+name)
		return &plainHold{func() error {
			ctx, cancel := context.WithTimeout(c.Ctx(), ttl)
			defer cancel()
			return m.Unlock(ctx)
		}}, m.Lock(ctx)
	}
	return locker{lock, func() error { return errors.Join(session.Close(), c.Close()) }}, nil
}

// reading takes no lock. It only looks at the key of the plain recipe, with the
// server's default kind of read. That shows what a request costs if it writes nothing.
func reading(_ context.Context, t *target, ttl time.Duration) (l locker, err error) {
	var read func(ctx context.Context, key string) error
	switch t.backend {
	case "zookeeper":
		c, err := t.zooKeeper(ttl)
		if err != nil {
			return l, err
		}
		l.close = func() error { c.Close(); return nil }
		read = func(_ context.Context, key string) error {
			// This is the recipe's own read, so the warm-up has had the JVM compile it.
			if _, _, err := c.Children(key); !errors.Is(err, zk.ErrNoNode) {
				return err
			}
			return nil
		}
	case "etcd":
		c, err := t.etcd()
		if err != nil {
			return l, err
		}
		l.close = c.Close
		read = func(ctx context.Context, key string) error { _, err := c.Get(ctx, key); return err }
	default:
		nodes := t.redisNodes()
		l.close = nodes.close
		read = func(ctx context.Context, key string) error {
			_, err := nodes.vote(func(n *redis.Client) (bool, error) { return true, n.Exists(ctx, key).Err() })
			return err
		}
	}
	nothing := &plainHold{func() error { return nil }}
	l.lock = func(ctx context.Context, name string) (hold, error) { return nothing, read(ctx, plainPrefix+"/"+name) }
	return l, nil
}
