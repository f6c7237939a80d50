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

	"example.com/distlock"
	"example.com/distlock/membackend"
)

// The tests run in virtual time, which begins at midnight UTC.
const (
	hourly = "0 * * * *"
	first  = time.Hour // until the first period
)

// A fleet is a lock server and its replicas. It records the runs of their job.
type fleet struct {
	t     *testing.T
	store *membackend.Store
	work  func(ctx context.Context, attempt int) error

	mu   sync.Mutex
	runs []string
}

func inFleet(t *testing.T, work func(ctx context.Context, attempt int) error, test func(*fleet)) {
	synctest.Test(t, func(t *testing.T) { test(&fleet{t: t, store: membackend.NewStore(), work: work}) })
}

// takes returns work that succeeds after d.
func takes(d time.Duration) func(context.Context, int) error {
	return func(ctx context.Context, _ int) error {
		select {
		case <-time.After(d):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (f *fleet) job(ctx context.Context, _ *distlock.Lock, due time.Time) error {
	f.mu.Lock()
	attempt := len(f.runs)
	f.runs = append(f.runs, due.UTC().Format("15:04:05.999")+" unfinished")
	f.mu.Unlock()
	if err := f.work(ctx, attempt); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.runs[attempt] = strings.TrimSuffix(f.runs[attempt], " unfinished")
	return nil
}

func (f *fleet) client() *distlock.Client {
	client, err := membackend.New(f.store)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { client.Close() })
	return client
}

// start starts a replica. stop acts as SIGTERM, and waits for the replica's end.
func (f *fleet) start() (stop func()) {
	client := f.client()
	ctx, cancel := context.WithCancel(f.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := schedule(ctx, client, hourly, f.job); err != nil {
			f.t.Error(err)
		}
	})
	stop = func() { cancel(); running.Wait() }
	f.t.Cleanup(stop)
	return stop
}

func (f *fleet) want(runs ...string) {
	f.t.Helper()
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(f.runs, runs) {
		f.t.Errorf("got the runs %q, want %q", f.runs, runs)
	}
}

func TestOncePerPeriod(t *testing.T) {
	inFleet(t, takes(time.Second), func(f *fleet) {
		for range 3 {
			f.start()
			time.Sleep(7 * time.Minute)
		}
		time.Sleep(3 * time.Hour)
		f.want("01:00:00", "02:00:00", "03:00:00")
	})
}

func TestLateReplica(t *testing.T) {
	inFleet(t, takes(time.Second), func(f *fleet) {
		due := time.Now().UTC()
		runPeriod(f.t.Context(), f.client(), due, f.job)
		time.Sleep(timeLimit / 2)
		runPeriod(f.t.Context(), f.client(), due.In(time.FixedZone("Nepal", 345*60)), f.job)
		time.Sleep(2 * keep) // the mark is gone
		runPeriod(f.t.Context(), f.client(), due, f.job)
		f.want("00:00:00")
	})
}

func TestFailedJobRunsAgain(t *testing.T) {
	work := func(_ context.Context, attempt int) error {
		switch attempt {
		case 0:
			panic("planted")
		case 1, 2, 3: // one more than the other replicas try without a pause
			return errors.New("planted")
		}
		return nil
	}
	inFleet(t, work, func(f *fleet) {
		for range 3 {
			f.start()
		}
		time.Sleep(first + timeLimit)
		f.want(append(slices.Repeat([]string{"01:00:00 unfinished"}, 4), "01:00:00")...)
	})
}

func TestShutdownLetsJobFinish(t *testing.T) {
	inFleet(t, takes(grace/2), func(f *fleet) {
		stop := f.start()
		time.Sleep(first + time.Second)
		stop()
		f.want("01:00:00")
	})
}

func TestShutdownHandsLongJobOver(t *testing.T) {
	inFleet(t, takes(grace+2*time.Second), func(f *fleet) {
		stop := f.start()
		time.Sleep(first + time.Second)
		var waiter sync.WaitGroup
		client, due := f.client(), time.Now().Add(-time.Second)
		waiter.Go(func() { runPeriod(f.t.Context(), client, due, f.job) })
		stop()
		waiter.Wait()
		f.want("01:00:00 unfinished", "01:00:00")
	})
}

func TestShutdownEndsWait(t *testing.T) {
	inFleet(t, takes(grace/2), func(f *fleet) {
		stop := f.start()
		time.Sleep(first - time.Second)
		go runPeriod(f.t.Context(), f.client(), time.Now().Add(time.Second), f.job) // is first
		time.Sleep(2 * time.Second)
		began := time.Now()
		if stop(); time.Since(began) > 0 {
			f.t.Errorf("a replica that only waits has taken %v to end", time.Since(began))
		}
		time.Sleep(grace)
		f.want("01:00:00")
	})
}

func TestSpec(t *testing.T) {
	if _, err := parser.Parse(spec); err != nil {
		t.Error(err)
	}
	if _, err := parser.Parse("@every 1h"); err == nil {
		t.Error("@every is accepted, although its times differ between replicas")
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
	if err := run(ctx); err != nil {
		t.Error(err)
	}
}
