package bench

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/memserver"
	"example.com/distlock/internal/testbed"
)

func TestHoldMany(t *testing.T) {
	onServers(t, func(t *testing.T, s *target) {
		t.Parallel()
		cost, err := holdMany(t.Context(), s, numbered(testbed.Name(t), 20), func() error { return nil })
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
				s := &target{backend: "memory", store: memserver.NewStore()}
				_, err := holdMany(t.Context(), s, numbered("n", 3), func() error { test.fault(s.store); return nil })
				if err == nil || !strings.Contains(err.Error(), test.want) {
					t.Errorf("got %v, want an error with %q", err, test.want)
				}
			})
		})
	}
}

// In virtual time, 300 locks are renewed three times, 100 in each request.
func TestHeldTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table strings.Builder
		if err := Held(t.Context(), &table, []string{"memory"}, 300, 36*time.Second); err != nil {
			t.Fatal(err)
		}
		text := strings.Join(strings.Fields(table.String()), " ")
		for _, want := range []string{"| holding: requests/s | 0.25 |", "| Close: requests | 300 |"} {
			if !strings.Contains(text, want) {
				t.Errorf("missing %q in:\n%s", want, &table)
			}
		}
	})
}

func TestPipelineIsOneRoundTrip(t *testing.T) {
	s, ctx := serve(t, "redis"), t.Context()
	c := s.redis(s.addrs[0])
	defer c.Close()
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
	u, err := s.measure(ctx, send)
	if err != nil || u.requests != 101 || u.roundTrips != 2 {
		t.Errorf("%d requests in %d round trips, want 101 in 2; error: %v", u.requests, u.roundTrips, err)
	}
}
