package bench

import (
	"context"
	"errors"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/lib/memserver"
)

func TestHoldMany(t *testing.T) {
	onServers(t, func(t *testing.T, s *target) {
		t.Parallel()
		cost, err := holdMany(t.Context(), s, heldReadings(), numbered(testbed.Name(t), 20), func() error { return nil })
		if err != nil {
			t.Fatal(err)
		}
		if cost.locking.roundTrips < 1 || cost.closing.requests < 1 {
			t.Errorf("requests were not counted: %+v", cost)
		}
	})
}

func TestHoldManyFails(t *testing.T) {
	releasesFail := func(err error) func(*memserver.Store) {
		return func(s *memserver.Store) {
			s.Inject(memserver.Fault{Op: memserver.Release, Locker: "locker-1", Lock: "n-1", Times: -1, Kind: memserver.FailBefore, Err: err})
		}
	}
	for _, test := range []struct {
		name  string
		fault func(*memserver.Store)
		want  string
	}{
		{"free", func(s *memserver.Store) { s.Expire("n-1") }, `"n-1" is free before Close`},
		{"lost", func(s *memserver.Store) {
			s.Partition("locker-1")
			time.Sleep(30*time.Second - time.Millisecond) // the server still has the locks
		}, "lost"},
		{"Close fails", releasesFail(nil), "not confirmed"},
		{"still taken", releasesFail(driver.ErrNotHeld), `"n-1" is still taken after Close`},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := inMemory()
				_, err := holdMany(t.Context(), s, s.heldSize, numbered("n", 3), func() error { test.fault(s.store); return nil })
				if err == nil || !strings.Contains(err.Error(), test.want) {
					t.Errorf("got %v, want an error with %q", err, test.want)
				}
			})
		})
	}
}

// In virtual time, 300 locks are renewed three times, 100 in each request. 300 clients need a
// request each.
func TestHeldTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table strings.Builder
		if err := Held(t.Context(), &table, []string{"memory"}, 300, 36*time.Second); err != nil {
			t.Fatal(err)
		}
		text := strings.Join(strings.Fields(table.String()), " ")
		for _, want := range []string{
			"| holding: requests/s | 0.25 |", "| Close: requests | 300 |",
			"| server memory per held lock, bytes | – |", "| clients with one lock each | 300 |", "| clients: requests/s | 25 |",
		} {
			if !strings.Contains(text, want) {
				t.Errorf("missing %q in:\n%s", want, &table)
			}
		}
	})
}

// heldReadings returns a gauge that reports these amounts of memory in turn, and then 0.
func heldReadings(memory ...float64) heldGauge {
	return func(context.Context) (s heldSize, _ error) {
		if len(memory) > 0 {
			s.memory, memory = memory[0], memory[1:]
		}
		return s, nil
	}
}

func TestHeldGrowth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, nothing := inMemory(), func() error { return nil }
		cost, err := holdMany(t.Context(), s, heldReadings(1000, 1400, 1040), numbered("n", 4), nothing)
		if err != nil || cost.held.memory != 100 || cost.released.memory != 10 {
			t.Errorf("%v bytes per held lock and %v per released name, want 100 and 10; error: %v", cost.held.memory, cost.released.memory, err)
		}
		clients, err := heldClients(t.Context(), s, heldReadings(1000, 1400), numbered("n", 2), nothing, nothing)
		if err != nil || clients.each.memory != 200 {
			t.Errorf("%v bytes per client, want 200; error: %v", clients.each.memory, err)
		}
	})
}

func TestHeldClientsNoticeALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := inMemory()
		_, err := heldClients(t.Context(), s, s.heldSize, numbered("n", 3), func() error { return nil }, func() error {
			s.store.Expire("n-1")
			return sleep(t.Context(), 11*time.Second) // until after the next renewal
		})
		if !errors.Is(err, distlock.ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
	})
}

func TestHeldSize(t *testing.T) {
	onServers(t, func(t *testing.T, s *target) {
		t.Parallel()
		if s.servers[0].PID() == 0 {
			t.Skip("the servers are not local processes")
		}
		s.servers = s.servers[:1] // each call of jcmd starts a JVM
		size, err := s.heldSize(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		_, noJcmd := exec.LookPath("jcmd")
		mayBeUnknown := s.backend == "etcd" || s.backend == "zookeeper" && noJcmd != nil
		if size.memory < 100_000 || math.IsNaN(size.memory) && !mayBeUnknown {
			t.Errorf("the server uses %v bytes of memory", size.memory)
		}
		if (size.database > 0) != (s.backend == "etcd") || size.sockets < 1 {
			t.Errorf("the server has a database of %v bytes and %v sockets", size.database, size.sockets)
		}
	})
}

// The etcd of the tests runs without its profiler, so a fake plays that.
func TestHeldEtcdMemory(t *testing.T) {
	for page, want := range map[string]float64{
		"# Alloc = 1\n# HeapAlloc = 300\n# Stack = 20 / 40\n": 320,
		"# HeapAlloc = 300\n": 0, // an error
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, page) }))
		got, err := heldEtcdMemory(t.Context(), server.Listener.Addr().String())
		server.Close()
		if (err != nil) != (want == 0) || err == nil && got != want {
			t.Errorf("%q: got %v, want %v; error: %v", page, got, want, err)
		}
	}
}

func TestPipelineIsOneRoundTrip(t *testing.T) {
	s, ctx := serve(t, "redis"), t.Context()
	nodes, err := openRaw[redisNodes](ctx, s)
	if err != nil {
		t.Fatal(err)
	}
	defer nodes.close()
	c := nodes.client[0]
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
	u, err := s.measure(send)
	if err != nil || u.requests != 101 || u.roundTrips != 2 {
		t.Errorf("%d requests in %d round trips, want 101 in 2; error: %v", u.requests, u.roundTrips, err)
	}
}
