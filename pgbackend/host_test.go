package pgbackend

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

// failedDatabase returns a database whose dials fail after a second. One has, and its pause is over.
func failedDatabase(t *testing.T) (*database, *slowServer) {
	server := &slowServer{refusal: time.Second}
	server.refuses.Store(true)
	db := server.database(t)
	want(t, "the first login", borrow(t.Context(), db), net.ErrClosed)
	time.Sleep(maxPause)
	server.dials.Store(0)
	return db, server
}

func TestHealthyLoginsAreNotPaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := &slowServer{login: headStart / 2, maxConns: 32}
		db := server.database(t)
		server.refuses.Store(true)
		want(t, "an earlier login", borrow(t.Context(), db), net.ErrClosed)
		server.refuses.Store(false)
		conn, err := db.acquire(t.Context(), request{})
		must(t, err)
		defer conn.Release()

		var callers sync.WaitGroup
		began := time.Now()
		for range 30 {
			callers.Go(func() { want(t, "a call", borrowFor(t.Context(), db, request{}.paced()), nil) })
		}
		if callers.Wait(); time.Since(began) != server.login {
			t.Errorf("30 logins of %v took %v", server.login, time.Since(began))
		}
	})
}

func TestFailingConnectsArePaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, server := failedDatabase(t)
		var callers sync.WaitGroup
		for range 100 {
			callers.Go(func() {
				_, err := query[struct{}](t.Context(), db, "SELECT")
				want(t, "a call that has waited for another's attempt", err, net.ErrClosed)
			})
		}
		if callers.Wait(); server.dials.Load() != 1 {
			t.Errorf("%d attempts for one burst of calls, want 1", server.dials.Load())
		}
	})
}

func TestRenewalPassesAnAttemptThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, server := failedDatabase(t)
		var callers sync.WaitGroup
		defer callers.Wait()
		callers.Go(func() { _, _ = query[struct{}](t.Context(), db, "SELECT") })
		synctest.Wait()
		callers.Go(func() { _, _ = queryFirst[struct{}](t.Context(), db, "SELECT") })
		if synctest.Wait(); server.dials.Load() != 2 {
			t.Errorf("%d attempts, want one for the call and one for the renewal", server.dials.Load())
		}
	})
}

func TestPauseAfterAFailedAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const calls = 200
		db, _ := failedDatabase(t)
		start := time.Now()
		for range calls {
			_, _ = query[struct{}](t.Context(), db, "SELECT")
		}
		if pause := time.Since(start)/calls - time.Second; pause < 350*time.Millisecond || pause > 750*time.Millisecond {
			t.Errorf("the mean pause is %v, want about half the length of an attempt", pause)
		}
	})
}

func TestOneLoginIsPatient(t *testing.T) {
	for _, timeout := range []time.Duration{0, defaultTimeout} {
		synctest.Test(t, func(t *testing.T) {
			server := &slowServer{login: 3 * defaultTimeout, configure: func(c *pgxpool.Config) { c.ConnConfig.ConnectTimeout = timeout }}
			db := server.database(t)
			if timeout != 0 {
				want(t, "the first login with the user's timeout", borrow(t.Context(), db), context.DeadlineExceeded)
				server.dials.Store(0)
			}
			patient := start(func() error { return borrow(t.Context(), db) })
			time.Sleep(defaultTimeout)
			want(t, "a call beside the patient login", borrowFor(t.Context(), db, request{}.paced()), context.DeadlineExceeded)
			want(t, "the patient login", <-patient, nil)
			if server.dials.Load() != 2 {
				t.Errorf("%d logins, want 2", server.dials.Load())
			}
		})
	}
}

func TestEmptyPoolBeginsWithOneLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := &slowServer{login: 4 * time.Second}
		db := server.database(t)
		for range 10 {
			want(t, "a call", borrowFor(brief(t), db, request{}.paced()), context.DeadlineExceeded)
		}
		if server.dials.Load() != 1 {
			t.Errorf("%d logins, want 1", server.dials.Load())
		}
	})
}
