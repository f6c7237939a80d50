package bench

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"example.com/distlock/internal/memserver"
	"example.com/distlock/internal/testbed"
)

// servers starts and stops the servers of all backends.
type servers struct {
	provider    string
	log         io.Writer
	zookeeper   []testbed.Option // added to the options of ZooKeeper
	buildImages bool             // see testbed.Config
	bed         *testbed.Bed     // opened when it is first needed
}

// name returns the name of the provider in use.
func (s *servers) name() string {
	if s.bed == nil {
		return "none"
	}
	return s.bed.Provider()
}

func (s *servers) close() error {
	if s.bed == nil {
		return nil
	}
	return s.bed.Close()
}

// start starts the servers of one backend. Redis runs without persistence, as it often
// does. ZooKeeper and etcd write to disk before they reply, since their guarantees depend
// on it.
func (s *servers) start(ctx context.Context, backend string, opts ...testbed.Option) (t *target, err error) {
	t = &target{backend: backend}
	if backend == "memory" {
		t.store = memserver.NewStore()
		t.durability = "no persistence"
		return t, nil
	}
	if s.bed == nil {
		s.bed, err = testbed.Open(ctx, testbed.Config{Provider: s.provider, Log: s.log, BuildImages: s.buildImages})
		if err != nil {
			return nil, err
		}
	}
	var list []*testbed.Server
	durability := "in memory, no persistence"
	switch backend {
	case "redis":
		var one *testbed.Server
		if one, err = s.bed.Redis(ctx); err == nil {
			list = []*testbed.Server{one}
		}
	case "redlock":
		list, err = s.bed.RedisNodes(ctx, 5)
	case "zookeeper":
		t.cluster, err = s.bed.ZooKeeper(ctx, 3, slices.Concat(opts, s.zookeeper, []testbed.Option{testbed.Durable()})...)
		durability = "each write synced to disk before the reply"
	case "etcd":
		t.cluster, err = s.bed.Etcd(ctx, 3, append(slices.Clip(opts), testbed.Durable())...)
		durability = "each write synced to disk before the reply"
	default:
		err = fmt.Errorf("unknown backend %q", backend)
	}
	if err != nil {
		return nil, err
	}
	if t.cluster != nil {
		list = t.cluster.Servers()
	}
	t.use(list)
	t.durability = durability
	if s.bed.Provider() == "external" {
		t.durability, t.fault = "persistence unknown (external server)", nil
	}
	return t, nil
}

// use sets the servers of t.
func (t *target) use(list []*testbed.Server) {
	t.servers = list
	for _, server := range list {
		t.addrs = append(t.addrs, server.Addr())
	}
	t.fault = func(addr string) testbed.Fault { return list[slices.Index(t.addrs, addr)].Fault() }
}

// version asks a server of t for its version.
func (t *target) version(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	switch t.backend {
	case "redis", "redlock":
		c := t.redis(t.addrs[0])
		defer c.Close()
		info, err := c.Info(ctx, "server").Result()
		for line := range strings.Lines(info) {
			if v, ok := strings.CutPrefix(line, "redis_version:"); ok {
				return "Redis " + strings.TrimSpace(v), err
			}
		}
		return "", err
	case "zookeeper":
		status, err := zkStatus(ctx, t.addrs[0])
		v, _, _ := strings.Cut(status["Zookeeper version"], "-")
		return "ZooKeeper " + v, err
	case "etcd":
		c, err := t.etcd()
		if err != nil {
			return "", err
		}
		defer c.Close()
		status, err := c.Status(ctx, t.addrs[0])
		if err != nil {
			return "", err
		}
		return "etcd " + status.Version, nil
	}
	return "", nil
}

// leaderFirst returns the addresses of t's servers. If there is a leader, its address comes
// first.
func (t *target) leaderFirst(ctx context.Context) ([]string, error) {
	leads := func(addr string) (bool, error) { return false, nil }
	switch t.backend {
	case "zookeeper":
		leads = func(addr string) (bool, error) {
			status, err := zkStatus(ctx, addr)
			return status["Mode"] == "leader", err
		}
	case "etcd":
		c, err := t.etcd()
		if err != nil {
			return nil, err
		}
		defer c.Close()
		leads = func(addr string) (bool, error) {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			status, err := c.Status(ctx, addr)
			if err != nil {
				return false, err
			}
			return status.Leader == status.Header.MemberId, nil
		}
	}
	order := slices.Clone(t.addrs)
	for i, addr := range order {
		yes, err := leads(addr)
		if err != nil {
			return nil, err
		}
		if yes {
			order[0], order[i] = order[i], order[0]
		}
	}
	return order, nil
}
