//go:build deployments

package deployments

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/pgbackend"
)

var lossRounds = flag.Int("losses", 10, "how often TestPostgresAsynchronousStandby promotes a standby")

// An asynchronous standby misses a grant, and is promoted. Nothing keeps a rival out then. But the first holder
// learns of its loss at its next renewal, and a fence prefers the rival.
func TestPostgresAsynchronousStandby(t *testing.T) {
	const ttl, renewal, slack = 15 * time.Second, 5 * time.Second, 2 * time.Second
	d := startPostgres(t, postgresSetup{standby: true})
	holder := d.open(t, distlock.WithTTL(ttl))
	var overlaps, notices []time.Duration
	for round := range *lossRounds {
		if round > 0 {
			d.standby.Follow(t, d.primary)
		}
		name := fmt.Sprint("lock-", round)
		cycle := func() { must(t, distlock.Do(t.Context(), holder, name, doNothing, distlock.WithWait(patience))) }
		cycle()
		d.waitCaughtUp(t)
		d.standby.Link().Cut()
		for range 100 { // a mere counter would fall back by as much
			cycle()
		}
		first, err := holder.Lock(t.Context(), name)
		must(t, err)
		granted := time.Now()
		d.primary.Kill(t)
		d.promote(t)

		rival := d.open(t)
		second, err := rival.TryLock(t.Context(), name)
		must(t, err)
		entered := time.Now()
		if err := first.Err(); err != nil {
			t.Fatalf("the rival came only after %v, so the round proves nothing: %v", entered.Sub(granted), err)
		}
		if second.Token() <= first.Token() {
			t.Errorf("tokens out of order: %v after %v", second.Token(), first.Token())
		}
		eventually(t, "the first holder learns of its loss", func() bool { return first.Err() != nil })
		lost, ok := errors.AsType[*distlock.LostError](first.Err())
		if !ok || lost.Reason != distlock.ReasonRevoked || lost.At.Sub(granted) > renewal+slack {
			t.Fatalf("%v after its grant, the first holder has %v; want a refusal of its first renewal", time.Since(granted), first.Err())
		}
		overlaps, notices = append(overlaps, lost.At.Sub(entered)), append(notices, lost.At.Sub(granted))
		_ = first.Unlock() // it is lost
		must(t, second.Renew(t.Context()))
		must(t, rival.Close())
	}
	if len(overlaps) > 0 {
		fmt.Printf("asynchronous standby, TTL %v: two holders in all %d rounds, for %.1f to %.1f s; the first knew %.1f to %.1f s after its grant\n",
			ttl, len(overlaps), slices.Min(overlaps).Seconds(), slices.Max(overlaps).Seconds(), slices.Min(notices).Seconds(), slices.Max(notices).Seconds())
	}
}

// A former primary that still runs can grant nothing without its synchronous standby, but it answers queries. A Client
// that has its lock from the new primary must not learn from the former one that a job is still to do.
func TestPostgresFormerPrimary(t *testing.T) {
	d := startPostgres(t, postgresSetup{standby: true})
	d.synchronize(t)
	must(t, distlock.Do(t.Context(), d.open(t), "first", doNothing)) // creates the tables
	d.promote(t)

	config, err := pgxpool.ParseConfig(d.url(t))
	must(t, err)
	former, current := d.standby.Proxy(t), d.primary.Proxy(t)
	config.ConnConfig.DialFunc = faultproxy.Routes{former.Target(): former.Addr(), current.Target(): current.Addr()}.Dial
	former.Refuse()
	var done atomic.Bool
	c, err := pgbackend.New(config, nil, distlock.WithObserver(func(_ context.Context, e distlock.Event) {
		if e.Kind == distlock.EventAcquired && done.Load() { // the next connection goes to the first host
			former.Heal()
			current.Reset()
		}
	}))
	must(t, err)
	defer c.Close()

	_, err = distlock.Once(t.Context(), c, "job", time.Hour, doNothing)
	must(t, err)
	done.Store(true)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	if ran, err := distlock.Once(ctx, c, "job", time.Hour, doNothing); ran {
		t.Errorf("the job has run again; the error of Once: %v", err)
	}
}
