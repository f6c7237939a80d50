//go:build deployments

package deployments

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
)

var handlerRequests = flag.Int("requests", 0, "how many requests TestPostgresBusyName sends")

// startCounted returns a deployment, and a function that counts the requests of its Clients.
func startCounted(t *testing.T, setup postgresSetup) (d *postgresDeployment, requests func() float64) {
	d = startPostgres(t, setup, testbed.PostgresSettings("shared_preload_libraries=pg_stat_statements"))
	d.exec(t, "CREATE EXTENSION pg_stat_statements")
	return d, func() (n float64) {
		d.scan(t, "SELECT coalesce(sum(calls), 0) FROM pg_stat_statements WHERE query LIKE '%distlock_locks%' AND userid = '"+appUser.name+"'::regrole", &n)
		return n
	}
}

// Requests for one name arrive at random at four replicas, and keep it busy for 70 % of the time. They wait for up to a
// second, as in docs/using/service.md. This is a measurement, which needs an idle machine.
func TestPostgresBusyName(t *testing.T) {
	if *handlerRequests == 0 {
		t.Skip("ARGS=-requests=3000 runs this test")
	}
	const work, wait = 50 * time.Millisecond, time.Second
	onPostgres(t, func(t *testing.T, setup postgresSetup) {
		d, requests := startCounted(t, setup)
		var replicas [4]*distlock.Client
		for i := range replicas {
			replicas[i] = d.open(t)
			must(t, replicas[i].Ping(t.Context()))
		}
		random, next, n := rand.New(rand.NewPCG(1, 2)), time.Now(), *handlerRequests
		waits := slices.Repeat([]time.Duration{wait}, n)
		var handlers sync.WaitGroup
		var failed atomic.Int64
		for i := range n {
			next = next.Add(time.Duration(random.ExpFloat64() * float64(work) / 0.7))
			time.Sleep(time.Until(next))
			handlers.Go(func() {
				began := time.Now()
				if distlock.Do(t.Context(), replicas[i%len(replicas)], "account/7", func(context.Context, *distlock.Lock) error {
					waits[i] = time.Since(began).Round(time.Millisecond)
					time.Sleep(work)
					return nil
				}, distlock.WithWait(wait)) != nil {
					failed.Add(1)
				}
			})
		}
		handlers.Wait()
		slices.Sort(waits)
		t.Logf("waits: median %v, 99th percentile %v, longest %v; %.1f transactions a request", waits[n/2], waits[n*99/100], waits[n-1], requests()/float64(n))
		if failed.Load() > 0 {
			t.Errorf("%d of %d requests failed", failed.Load(), n)
		}
	}, directPostgres, pooledPostgres)
}

func TestPostgresStandbysOfLead(t *testing.T) {
	const names, standbys = 20, 2
	onPostgres(t, func(t *testing.T, setup postgresSetup) {
		d, requests := startCounted(t, setup)
		var replicas sync.WaitGroup
		defer replicas.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for range 1 + standbys {
			c := d.open(t)
			for i := range names {
				replicas.Go(func() {
					if err := distlock.Lead(ctx, c, fmt.Sprint("shard/", i), func(ctx context.Context, _ *distlock.Lock) error {
						<-ctx.Done()
						return nil
					}); err != nil {
						t.Error(err)
					}
				})
			}
		}
		eventually(t, "the first, quick polls are over", func() bool { return requests() > 15*names*standbys })
		began, before := time.Now(), requests()
		time.Sleep(10 * time.Second)
		each := (requests() - before) / time.Since(began).Seconds() / (names * standbys)
		if t.Logf("%.2f transactions a second for each standby", each); each > 1.25 {
			t.Error("want about one")
		}
	}, directPostgres, pooledPostgres)
}
