//go:build deployments

package deployments

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/pgbackend"
)

// TestPostgresAsynchronousStandby promotes a standby that has missed a grant, with default settings.
func TestPostgresAsynchronousStandby(t *testing.T) {
	cases{
		"primary-killed": func(t *testing.T) {
			d, held := loseGrant(t, "", distlock.WithTTL(time.Hour))
			rival := d.open(t)
			checkAtOnce(t, rival, "before")
			d.primary.Kill(t)
			d.promote(t)
			timePause(t, held, rival)
		},
		"primary-goes-on": func(t *testing.T) {
			d, held := loseGrant(t, "")
			d.promote(t)
			timePause(t, held, d.open(t))
		},
		"primary-boots-again": func(t *testing.T) {
			d, held := loseGrant(t, "")
			d.primary.Kill(t)
			d.promote(t)
			d.standby.Restart(t, true)
			timePause(t, held, d.open(t))
			checkHeld(t, d.open(t), held.Name())
		},
		"no-quarantine": func(t *testing.T) {
			d, held := loseGrant(t, "0")
			d.primary.Kill(t)
			d.promote(t)
			checkTwoHolders(t, held, d.open(t))
		},
	}.run(t)
}

// loseGrant returns a lock that the standby lacks.
func loseGrant(t *testing.T, quarantine string, opts ...distlock.Option) (*postgresDeployment, *distlock.Lock) {
	d := startPostgres(t, postgresSetup{standby: true})
	d.quarantine = quarantine
	holder := d.open(t, opts...)
	checkAtOnce(t, holder, "job")
	d.waitCaughtUp(t)
	d.standby.Link().Cut()
	for range 100 { // a mere counter would fall back by as much
		checkAtOnce(t, holder, "job")
	}
	return d, take(t, holder, "job")
}

func timePause(t *testing.T, held *distlock.Lock, rival *distlock.Client) {
	promoted := time.Now()
	checkOneHolder(t, held, rival, promotionPause)
	if lost, ok := errors.AsType[*distlock.LostError](held.Err()); ok {
		fmt.Printf("%s: the holder stopped %.1f s after the promotion, and the rival entered after %.1f s\n",
			t.Name(), lost.At.Sub(promoted).Seconds(), time.Since(promoted).Seconds())
	}
}

// A former primary that still runs can grant nothing without its synchronous standby, but it answers queries. A Client
// that has its lock from the new primary must not learn from the former one that a job is still to do, even
// without a quarantine.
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
	c, err := pgbackend.New(config, &pgbackend.Options{NoQuarantine: true}, distlock.WithObserver(func(_ context.Context, e distlock.Event) {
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
