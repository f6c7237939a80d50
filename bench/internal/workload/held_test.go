package workload_test

import (
	"context"
	"errors"
	"math"
	"os/exec"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/bench/internal/held"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/bench/internal/target/targettest"
	"example.com/distlock/bench/internal/workload"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// These tests of the packages held and target are here to share the servers of the other tests.

func TestHoldMany(t *testing.T) {
	tier.Slow(t)
	targettest.OnServers(t, func(t *testing.T, s *target.Target) {
		t.Parallel()
		noSize := func(context.Context) (target.Size, error) { return target.Size{}, nil }
		cost, err := held.Many(t.Context(), s, noSize, workload.Numbered(testbed.Name(t), 20), func() error { return nil })
		if err != nil {
			t.Fatal(err)
		}
		if cost.Locking.RoundTrips < 1 || cost.Closing.Requests < 1 {
			t.Errorf("requests were not counted: %+v", cost)
		}
	})
}

func TestHeldSize(t *testing.T) {
	tier.Slow(t)
	targettest.OnServers(t, func(t *testing.T, s *target.Target) {
		t.Parallel()
		s.Servers = s.Servers[:1] // each call of jcmd starts a JVM
		size, err := s.Size(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		_, noJcmd := exec.LookPath("jcmd")
		mayBeUnknown := s.Backend == "etcd" || s.Backend == "zookeeper" && noJcmd != nil
		if size.Memory < 100_000 || math.IsNaN(size.Memory) && !mayBeUnknown {
			t.Errorf("the server uses %v bytes of memory", size.Memory)
		}
		if (size.Database > 0) != (s.Backend == "etcd") || size.Sockets < 1 {
			t.Errorf("the server has a database of %v bytes and %v sockets", size.Database, size.Sockets)
		}
	}, testbed.Process())
}

func TestPipelineIsOneRoundTrip(t *testing.T) {
	s, ctx := targettest.Serve(t, "redis"), t.Context()
	nodes, err := target.OpenRaw[target.RedisNodes](ctx, s)
	if err != nil {
		t.Fatal(err)
	}
	defer nodes.Close()
	c := nodes.Client[0]
	send := func() error {
		_, err := c.Pipelined(ctx, func(p redis.Pipeliner) error {
			for range 100 {
				p.Echo(ctx, strings.Repeat("x", 1000)) // too much for one write
			}
			return nil
		})
		return errors.Join(err, c.Ping(ctx).Err())
	}
	if err := send(); err != nil { // opens the connections
		t.Fatal(err)
	}
	u, err := s.Measure(send)
	if err != nil || u.Requests != 101 || u.RoundTrips != 2 {
		t.Errorf("%d requests in %d round trips, want 101 in 2; error: %v", u.Requests, u.RoundTrips, err)
	}
}
