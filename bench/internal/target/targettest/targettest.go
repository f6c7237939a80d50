// Package targettest starts the servers of a target for tests and benchmarks.
package targettest

import (
	"slices"
	"testing"

	"example.com/distlock/bench/internal/target"
	"example.com/distlock/internal/harness/testbed"
)

// Serve starts the servers of a backend, with the same durability as bench.Run.
func Serve(t testing.TB, backend string, opts ...testbed.Option) *target.Target {
	t.Helper()
	var list []*testbed.Server
	switch backend {
	case "redis":
		list = testbed.RedisNodes(t, 1, opts...)
	case "redlock":
		list = testbed.RedisNodes(t, 5, opts...)
	case "zookeeper":
		list = testbed.ZooKeeper(t, 3, append(slices.Clone(opts), testbed.Durable())...).Servers()
	case "etcd":
		list = testbed.Etcd(t, 3, append(slices.Clone(opts), testbed.Durable())...).Servers()
	}
	s, err := target.Of(backend, list)
	if err == nil {
		err = s.HideLoopback(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// OnServers runs fn once for each backend, on its servers.
func OnServers(t *testing.T, fn func(t *testing.T, s *target.Target), opts ...testbed.Option) {
	for _, b := range []string{"redis", "redlock", "zookeeper", "etcd"} {
		t.Run(b, func(t *testing.T) { fn(t, Serve(t, b, opts...)) })
	}
}
