package main

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/jonboulle/clockwork"

	"example.com/distlock"
	"example.com/distlock/membackend"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A lateClock makes a scheduler fire late by lag, or early if lag is negative.
type lateClock struct {
	clockwork.Clock
	lag time.Duration
}

func (c lateClock) Now() time.Time { return c.Clock.Now().Add(-c.lag) }

// runs starts a replica for each lag, and returns the periods of their runs. It covers three periods
// of virtual time, which begins at midnight UTC. The first runs fail, as many as failures says.
func runs(t *testing.T, failures int, lags ...time.Duration) (periods []string) {
	var mu sync.Mutex
	record := func(_ context.Context, _ *distlock.Lock, due time.Time) error {
		mu.Lock()
		defer mu.Unlock()
		if periods = append(periods, due.Format(time.TimeOnly)); len(periods) <= failures {
			return errors.New("planted")
		}
		return nil
	}
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(period / 2)
		store := membackend.NewStore()
		for _, lag := range lags {
			client, err := membackend.New(store)
			must(t, err)
			defer client.Close()
			scheduler, err := gocron.NewScheduler(gocron.WithLocation(time.UTC), gocron.WithClock(lateClock{clockwork.NewRealClock(), lag}))
			must(t, err)
			defer scheduler.Shutdown()
			_, err = scheduler.NewJob(gocron.CronJob(spec, true), oncePerPeriod(client, jobName, record))
			must(t, err)
			scheduler.Start()
		}
		time.Sleep(3 * period)
	})
	return periods
}

func TestOncePerPeriod(t *testing.T) {
	const ms = time.Millisecond
	want := []string{"00:00:10", "00:00:20", "00:00:30"}
	for _, lags := range [][]time.Duration{
		{0, 0, 0},
		{0, 50 * ms, 100 * ms},
		{-50 * ms, 0, 4 * time.Second},
	} {
		if got := runs(t, 0, lags...); !slices.Equal(got, want) {
			t.Errorf("with the lags %v, got the runs %q, want %q", lags, got, want)
		}
	}
}

func TestEachReplicaTriesOnce(t *testing.T) {
	// All three replicas fail in the first period, and one fails in the second.
	want := []string{"00:00:10", "00:00:10", "00:00:10", "00:00:20", "00:00:20", "00:00:30"}
	if got := runs(t, 4, 0, 0, 0); !slices.Equal(got, want) {
		t.Errorf("got the runs %q, want %q", got, want)
	}
}

func TestBadServer(t *testing.T) {
	for _, server := range []string{"", "memory://user:secret@name?ttl=soon"} {
		t.Setenv("DISTLOCK_SERVER", server)
		err := run(t.Context())
		if err == nil || !strings.Contains(err.Error(), "DISTLOCK_SERVER") || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %v, want an error that names the variable and no password", server, err)
		}
	}
}

func TestSignalAtStart(t *testing.T) {
	t.Setenv("DISTLOCK_SERVER", "memory://")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	must(t, run(ctx))
}
