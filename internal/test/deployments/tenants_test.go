//go:build deployments

package deployments

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
)

// hourlyFrom is an hourly schedule that has this time.
type hourlyFrom time.Time

func (s hourlyFrom) Next(t time.Time) time.Time {
	offset := time.Time(s).Sub(time.Time(s).Truncate(time.Hour))
	return distlock.Every(time.Hour).Next(t.Add(-offset)).Add(offset)
}

// A Client 4 ms from its server starts a thousand new jobs, which soon are all due. Meanwhile its handlers take free
// locks, and wait for up to a second, as in docs/using/service.md.
func TestJobsOfTenants(t *testing.T) {
	distant := func(t *testing.T, s *testbed.Server) (addr string) {
		p := s.Proxy(t)
		p.Delay(2 * time.Millisecond)
		return p.Addr()
	}
	t.Run("postgres", func(t *testing.T) {
		s := testbed.Postgres(t, testbed.Own())
		runTenants(t, strings.Replace(s.PostgresURL(), s.Addr(), distant(t, s), 1))
	})
	t.Run("etcd", func(t *testing.T) {
		runTenants(t, "etcd://"+distant(t, testbed.Etcd(t, 1, testbed.Own()).Servers()[0]))
	})
}

func runTenants(t *testing.T, url string) {
	const tenants = 1000
	var done, warnings atomic.Int64
	c, err := distlock.Open(t.Context(), url, distlock.WithLogger(slog.New(slog.DiscardHandler)),
		distlock.WithObserver(func(_ context.Context, ev distlock.Event) {
			switch {
			case ev.Kind == distlock.EventDone:
				done.Add(1)
			case ev.Kind != distlock.EventWarning && ev.Level() >= slog.LevelWarn && warnings.Add(1) <= 3:
				t.Errorf("%v %s: %v", ev.Kind, ev.Name, ev.Err)
			}
		}))
	must(t, err)
	defer c.Close()
	must(t, distlock.Do(t.Context(), c, "first", func(context.Context, *distlock.Lock) error { return nil })) // logs in, and creates the tables
	ctx, stop := context.WithTimeout(t.Context(), 10*time.Minute)
	var running sync.WaitGroup
	due := time.Now().Add(3 * time.Minute).Truncate(time.Second)
	for i := range tenants {
		running.Go(func() {
			if err := distlock.Repeat(ctx, c, fmt.Sprint("tenant/", i), hourlyFrom(due), func(context.Context, *distlock.Lock, time.Time) error { return nil }); err != nil {
				t.Error(err)
			}
		})
	}
	calls, failed, slowest := 0, 0, time.Duration(0)
	for tick := time.Tick(100 * time.Millisecond); done.Load() < tenants && ctx.Err() == nil; <-tick {
		began := time.Now()
		if distlock.Do(ctx, c, fmt.Sprint("order/", calls), func(context.Context, *distlock.Lock) error {
			slowest = max(slowest, time.Since(began))
			return nil
		}, distlock.WithWait(time.Second)) != nil {
			failed++
		}
		calls++
	}
	t.Logf("%d of %d handlers failed, and the slowest of the others waited %v; %d jobs were done after %v",
		failed, calls, slowest.Round(time.Millisecond), done.Load(), time.Since(due).Round(time.Second))
	if failed > 0 || done.Load() != tenants {
		t.Fail()
	}
	stop()
	running.Wait()
}
