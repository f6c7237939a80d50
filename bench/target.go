package bench

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	_ "example.com/distlock/etcdbackend" // registers its URLs
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/lib/admin"
	"example.com/distlock/internal/lib/memserver"
	"example.com/distlock/internal/lib/serverurl"
	_ "example.com/distlock/membackend"     // registers its URLs
	_ "example.com/distlock/redisbackend"   // registers its URLs
	_ "example.com/distlock/redlockbackend" // registers its URLs
)

// A target is a backend and its running servers.
type target struct {
	backend    string
	url        *serverurl.URL    // nil for the backend "memory"
	quarantine time.Duration     // of url
	servers    []*testbed.Server // nil for the servers of Config.Servers
	cluster    *testbed.Cluster  // only for ZooKeeper and etcd
	store      *memserver.Store  // only for the backend "memory"

	durability    string                          // describes when writes are safe
	delaysMembers bool                            // the proxies to the servers delay data, and so do those between them
	fault         func(addr string) testbed.Fault // nil for external servers, which cannot be killed

	sent      atomic.Int64 // requests sent by all clients
	pipelined atomic.Int64 // Redis only: requests that shared the round trip of an earlier one
}

// newTarget returns the target for a URL. It does not connect.
func newTarget(u *serverurl.URL) *target {
	backend, _, _ := strings.Cut(u.Scheme.Name, "+")
	if backend == "memory" {
		return inMemory()
	}
	t := &target{backend: backend, url: u, durability: "persistence unknown (external server)"}
	t.quarantine, _ = u.Duration("quarantine") // the driver reports an invalid one
	t.countRequests()
	return t
}

func inMemory() *target {
	return &target{backend: "memory", store: memserver.NewStore(), durability: "no persistence"}
}

// variant returns a target for the same servers with a changed URL. Its requests count for t.
func (t *target) variant(change func(*serverurl.URL)) *target {
	u := *t.url
	change(&u)
	return &target{backend: t.backend, url: &u, quarantine: t.quarantine, servers: t.servers}
}

// member returns a target whose clients use only the host with the index i, modulo their number.
func (t *target) member(i int) *target {
	return t.variant(func(u *serverurl.URL) { u.Hosts = []string{u.Hosts[i%len(u.Hosts)]} })
}

// dial returns a lock client with its own connections. Only etcd with a password gets a request yet.
func (t *target) dial(ctx context.Context, opts ...distlock.Option) (c *distlock.Client, err error) {
	standard := []distlock.Option{distlock.WithLogger(slog.New(slog.DiscardHandler))} // failures are in the report
	if t.quarantine > 0 {
		standard = append(standard, distlock.WithTTL(t.limit(defaultTTL)))
	}
	opts = slices.Concat(standard, opts)
	if t.store != nil {
		return memserver.New(t.store, nil, opts...)
	}
	err = t.url.Open(ctx, func(d driver.Driver) (err error) {
		c, err = distlock.New(d, opts...)
		return err
	})
	return c, err
}

// dialAll calls dial n times. If one call fails, it closes all clients.
func (t *target) dialAll(ctx context.Context, n int, opts ...distlock.Option) (clients []*distlock.Client, closeAll func(), err error) {
	closeAll = func() {
		for _, c := range clients {
			_ = c.Close() // the workload has already reported an unreachable server
		}
	}
	for range n {
		c, err := t.dial(ctx, opts...)
		if err != nil {
			closeAll()
			return nil, nil, err
		}
		clients = append(clients, c)
	}
	return clients, closeAll, nil
}

// withDriver calls f with a driver that has its own connections.
func (t *target) withDriver(ctx context.Context, f func(driver.Driver) error) error {
	return t.url.Open(ctx, func(d driver.Driver) error {
		err := f(d)
		if err == nil { // otherwise Open closes it
			_ = d.Close(ctx) // the result does not depend on it
		}
		return err
	})
}

// A raw is a client without distlock, with the settings of a URL.
type raw[C any] struct {
	client C
	prefix string // of the keys that it may use
	close  func() error
}

// openRaw returns a raw with its own connections. See the backend's admin.Raw for C.
func openRaw[C any](ctx context.Context, t *target) (r raw[C], err error) {
	err = t.url.Open(ctx, func(d driver.Driver) error {
		r.client, r.prefix = d.(admin.Raw[C]).Raw()
		r.prefix += "plain/"
		r.close = func() error { return d.Close(context.Background()) }
		return nil
	})
	return r, err
}

// limit returns ttl, or the quarantine if that is shorter: clients refuse a TTL above it.
func (t *target) limit(ttl time.Duration) time.Duration { return min(ttl, cmp.Or(t.quarantine, ttl)) }

// granted returns the TTL that a client gets if it asks for ttl. A default ZooKeeper, for instance,
// grants no less than 4 s.
func (t *target) granted(ctx context.Context, ttl time.Duration) (time.Duration, error) {
	if onRedis(t.backend) {
		return t.limit(ttl), nil
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	err := t.withDriver(ctx, func(d driver.Driver) error {
		session, expiry, err := d.(driver.SessionDriver).OpenSession(ctx, ttl)
		if err != nil {
			return err
		}
		ttl = expiry.TTL
		return session.End(ctx)
	})
	return ttl, err
}

// reachable returns an error if a server does not respond. A cluster may work without that
// server, but its results would not be those of the described set-up.
func (t *target) reachable(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if t.url != nil && t.servers == nil {
		return t.askEachServer(ctx)
	}
	for i, s := range t.servers {
		if err := s.Ping(ctx); err != nil {
			return fmt.Errorf("server %d of %d: %w", i+1, len(t.servers), err)
		}
	}
	return nil
}
