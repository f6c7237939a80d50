package bench

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/lib/serverurl"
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
	if backend == "memory" {
		return inMemory(), nil
	}
	if s.bed == nil {
		s.bed, err = testbed.Open(ctx, testbed.Config{Provider: s.provider, Log: s.log, BuildImages: s.buildImages})
		if err != nil {
			return nil, err
		}
	}
	var list []*testbed.Server
	var cluster *testbed.Cluster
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
		cluster, err = s.bed.ZooKeeper(ctx, 3, slices.Concat(opts, s.zookeeper, []testbed.Option{testbed.Durable()})...)
		durability = "each write synced to disk before the reply"
	case "etcd":
		cluster, err = s.bed.Etcd(ctx, 3, append(slices.Clip(opts), testbed.Durable())...)
		durability = "each write synced to disk before the reply"
	default:
		err = fmt.Errorf("unknown backend %q", backend)
	}
	if err != nil {
		return nil, err
	}
	if cluster != nil {
		list = cluster.Servers()
	}
	if t, err = targetOf(backend, list); err != nil {
		return nil, err
	}
	if s.bed.Provider() == "external" {
		t.fault = nil
	} else {
		t.cluster, t.durability = cluster, durability
	}
	return t, nil
}

// targetOf returns the target for servers of the testbed.
func targetOf(backend string, list []*testbed.Server) (*target, error) {
	var addrs []string
	for _, server := range list {
		addrs = append(addrs, server.Addr())
	}
	u, err := serverurl.Parse(backend + "://" + strings.Join(addrs, ","))
	if err != nil {
		return nil, err
	}
	t := newTarget(u)
	t.servers = list
	t.fault = func(addr string) testbed.Fault { return list[slices.Index(u.Hosts, addr)].Fault() }
	return t, nil
}
