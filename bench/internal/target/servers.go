package target

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"example.com/distlock/bench/internal/results"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/serverurl"
)

// Servers starts and stops the servers of all backends.
type Servers struct {
	Provider    string
	Log         io.Writer
	ZooKeeper   []testbed.Option // added to the options of ZooKeeper
	BuildImages bool             // see testbed.Config
	Bed         *testbed.Bed     // opened when it is first needed
}

// Name returns the name of the provider in use.
func (s *Servers) Name() string {
	if s.Bed == nil {
		return "none"
	}
	return s.Bed.Provider()
}

// Close stops all servers.
func (s *Servers) Close() error {
	if s.Bed == nil {
		return nil
	}
	return s.Bed.Close()
}

// UsualTimeouts returns the options with which ZooKeeper notices and replaces a failed leader as late as with its
// zoo_sample.cfg. Only the tick is shorter, and the limits have more ticks in return. With the usual tick of 2 s, no
// session could be as short as the leases of the other backends in the crash workload.
func UsualTimeouts() []testbed.Option {
	return []testbed.Option{
		testbed.ZooKeeperSample(), testbed.Tick(500 * time.Millisecond),
		testbed.ZooKeeperConfig("initLimit=40", "syncLimit=20", "maxSessionTimeout=40000", "maxClientCnxns=0"),
	}
}

// Start starts the servers of one backend. Unless opts say otherwise, Redis runs without persistence, as
// it often does. ZooKeeper and etcd write to disk before they reply, since their guarantees depend on it.
func (s *Servers) Start(ctx context.Context, backend string, opts ...testbed.Option) (t *Target, err error) {
	if backend == "memory" {
		return InMemory(), nil
	}
	if s.Bed == nil {
		s.Bed, err = testbed.Open(ctx, testbed.Config{Provider: s.Provider, Log: s.Log, BuildImages: s.BuildImages})
		if err != nil {
			return nil, err
		}
	}
	if s.Bed.Provider() == "external" {
		opts = nil // their settings cannot be chosen
	}
	var list []*testbed.Server
	var cluster *testbed.Cluster
	durability := results.InMemory
	switch backend {
	case "redis":
		list, err = s.Bed.RedisNodes(ctx, 1, opts...)
	case "redlock":
		list, err = s.Bed.RedisNodes(ctx, 5, opts...)
	case "zookeeper":
		cluster, err = s.Bed.ZooKeeper(ctx, 3, slices.Concat(opts, s.ZooKeeper, []testbed.Option{testbed.Durable()})...)
	case "etcd":
		cluster, err = s.Bed.Etcd(ctx, 3, append(slices.Clip(opts), testbed.Durable())...)
	default:
		err = fmt.Errorf("unknown backend %q", backend)
	}
	if err != nil {
		return nil, err
	}
	if cluster != nil {
		list, durability = cluster.Servers(), results.OnDisk
	}
	if t, err = Of(backend, list); err != nil {
		return nil, err
	}
	if s.Bed.Provider() == "external" {
		t.Fault = nil
		return t, nil
	}
	t.Cluster, t.Durability = cluster, durability
	if err := t.HideLoopback(ctx); err != nil {
		return nil, err
	}
	return t, nil
}

// Of returns the target for servers of the testbed.
func Of(backend string, list []*testbed.Server) (*Target, error) {
	u, err := serverurl.Parse(backend + "://" + strings.Join(testbed.Addrs(list), ","))
	if err != nil {
		return nil, err
	}
	t := New(u)
	t.Servers = list
	t.Fault = func(addr string) testbed.Fault { return list[slices.Index(u.Hosts, addr)].Fault() }
	return t, nil
}
