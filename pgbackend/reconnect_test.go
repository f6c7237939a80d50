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
func failingDatabase(t *testing.T, took time.Duration) (db *database, dials *atomic.Int32) {
	t.Helper()
	config, err := pgxpool.ParseConfig("postgres://127.0.0.1/shop?sslmode=disable")
	must(t, err)
	dials = new(atomic.Int32)
	config.ConnConfig.DialFunc = func(context.Context, string, string) (net.Conn, error) {
		dials.Add(1)
		time.Sleep(took)
		return nil, net.ErrClosed
	}
	db, err = newDatabase(config, Options{MaxConns: 4})
	must(t, err)
	t.Cleanup(db.pool.Close)
	return db, dials
}

func TestFailingConnectsArePaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, dials := failingDatabase(t, time.Second)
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

func TestRenewalPassesAnAttemptThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, dials := failingDatabase(t, time.Second)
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
