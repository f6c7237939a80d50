package pgbackend

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

// failingDatabase returns a database whose dials fail after this time.
func failingDatabase(t *testing.T, took time.Duration, maxConns int32) (db *database, dials *atomic.Int32) {
	t.Helper()
	config, err := pgxpool.ParseConfig("postgres://127.0.0.1/shop?sslmode=disable")
	must(t, err)
	dials = new(atomic.Int32)
	config.ConnConfig.DialFunc = func(context.Context, string, string) (net.Conn, error) {
		dials.Add(1)
		time.Sleep(took)
		return nil, net.ErrClosed
	}
	db, err = newDatabase(config, settings{Options: Options{MaxConns: maxConns}})
	must(t, err)
	t.Cleanup(db.close)
	return db, dials
}

func TestFailingConnectsArePaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, dials := failingDatabase(t, time.Second, 4)
		var callers sync.WaitGroup
		for range 100 {
			callers.Go(func() {
				_, err := query[struct{}](t.Context(), db, "SELECT")
				want(t, "a call that has waited for another's attempt", err, net.ErrClosed)
			})
		}
		if callers.Wait(); dials.Load() != 1 {
			t.Errorf("%d attempts for one burst of calls, want 1", dials.Load())
		}
	})
}

func TestLargePoolGrowsAsFastAsASmallOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, dials := failingDatabase(t, time.Second, 32)
		var callers sync.WaitGroup
		defer callers.Wait()
		for range 30 {
			callers.Go(func() { _, _ = query[struct{}](t.Context(), db, "SELECT") })
		}
		if time.Sleep(time.Second / 2); dials.Load() != 8 {
			t.Errorf("%d attempts at once, want a quarter of the pool", dials.Load())
		}
	})
}

func TestRenewalPassesAnAttemptThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, dials := failingDatabase(t, time.Second, 4)
		var callers sync.WaitGroup
		defer callers.Wait()
		callers.Go(func() { _, _ = query[struct{}](t.Context(), db, "SELECT") })
		synctest.Wait()
		callers.Go(func() { _, _ = queryFirst[struct{}](t.Context(), db, "SELECT") })
		if synctest.Wait(); dials.Load() != 2 {
			t.Errorf("%d attempts, want one for the call and one for the renewal", dials.Load())
		}
	})
}

// The renewal's attempt begins last, so the failure of the first neither answers a later call nor lets it connect.
func TestOverlappingAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, dials := failingDatabase(t, time.Second, 4)
		var callers sync.WaitGroup
		defer callers.Wait()
		start := time.Now()
		callers.Go(func() { _, _ = query[struct{}](t.Context(), db, "SELECT") })
		time.Sleep(100 * time.Millisecond)
		callers.Go(func() {
			time.Sleep(800 * time.Millisecond)
			_, _ = queryFirst[struct{}](t.Context(), db, "SELECT")
		})
		_, err := query[struct{}](t.Context(), db, "SELECT")
		want(t, "the later call", err, net.ErrClosed)
		if took := time.Since(start); took < 1900*time.Millisecond || dials.Load() != 2 {
			t.Errorf("the later call has ended after %v and %d attempts, want 1.9 s and 2", took, dials.Load())
		}
	})
}

func TestPauseAfterAFailedAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const calls = 200
		db, _ := failingDatabase(t, time.Second, 4)
		start := time.Now()
		for range calls {
			_, _ = query[struct{}](t.Context(), db, "SELECT")
		}
		if pause := time.Since(start)/calls - time.Second; pause < 350*time.Millisecond || pause > 750*time.Millisecond {
			t.Errorf("the mean pause is %v, want about half the length of an attempt", pause)
		}
	})
}
