package pgbackend

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

// set changes a setting of the whole server.
func (s *store) set(name, value string) {
	s.exec("ALTER SYSTEM SET " + name + " = '" + value + "'")
	s.exec("SELECT pg_reload_conf()")
	eventually(s.t, "the setting applies", func() bool { return s.exec("SELECT WHERE current_setting($1) = $2", name, value) == 1 })
}

// The subtests take turns on a server of their own.
func TestServerEvents(t *testing.T) {
	t.Parallel()
	server := testbed.Postgres(t, testbed.Own(), unkind)

	t.Run("locks-outlast-connections", func(t *testing.T) {
		s := &store{t, server, "public"}
		holder, rival := client(t, s.url()), client(t, s.url())
		for name, event := range map[string]func(){
			"killed": func() {
				s.exec("SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE application_name = $1", s.schema)
			},
			"crash": func() { s.server.Restart(t, true) },
		} {
			must(t, cycle(t.Context(), rival))
			lk, err := holder.TryLock(t.Context(), name)
			must(t, err)
			event()
			eventually(t, "the rival has a new connection", func() bool {
				_, err = rival.TryLock(t.Context(), name)
				return !errors.Is(err, distlock.ErrUnavailable)
			})
			want(t, name, err, distlock.ErrHeld)
			must(t, lk.Unlock())
		}
	})

	t.Run("unconfirmed-commit", func(t *testing.T) {
		s := &store{t, server, "public"}
		s.driver() // creates the tables
		s.set("synchronous_standby_names", "absent")
		defer s.set("synchronous_standby_names", "")
		s.server.Restart(t, true) // a reload takes effect only when the checkpointer has seen it
		b := s.driver()
		l := newLock(b, "unconfirmed")
		for range 2 { // the row exists by the second time, and still must be confirmed
			acquired := start(func() error { return acquire(t.Context(), l) })
			s.awaitWaiting(1, "SyncRep")
			s.exec("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
			if err := <-acquired; !errors.Is(err, errUnconfirmed) || !l.mayArrive {
				t.Errorf("got %v, want an unknown outcome", err)
			}
		}
		_, err := b.Inspect(t.Context(), "unconfirmed")
		must(t, err)

		// A former primary is in this state. It has rows that no holder has, and lacks those of its successor.
		ctx, elsewhere := t.Context(), newLock(b, "granted by the successor")
		for request, call := range map[string]func() error{
			"Acquire": func() error { return acquire(ctx, newLock(b, "unconfirmed")) },
			"Renew":   func() error { return elsewhere.Renew(ctx) },
			"Marked":  func() error { _, err := elsewhere.Marked(ctx); return err },
			"Mark":    func() error { return elsewhere.Mark(ctx, time.Minute) },
			"Release": func() error { return elsewhere.Release(ctx) },
			"Remove":  func() error { return b.Remove(ctx, string(elsewhere.name), 1) },
			"Forget":  func() error { _, err := b.Forget(ctx, string(elsewhere.name)); return err },
		} {
			done := start(call)
			eventually(t, request+" returns", func() bool {
				s.exec("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
				return len(done) > 0
			})
			want(t, request, <-done, errUnconfirmed)
		}
		waiter := b.NewLock(driver.Request{Name: "unconfirmed", Owner: "waiter", TTL: time.Minute, Waits: true})
		want(t, "Acquire of a waiter", acquire(ctx, waiter.(*lock)), driver.ErrHeld)
	})

	t.Run("read-only", func(t *testing.T) {
		s := &store{t, server, "public"}
		b := s.driver()
		s.set("default_transaction_read_only", "on")
		for range 2 { // on the old connection, and on a new one
			if _, err := b.Inspect(t.Context(), "x"); err == nil || task.IsPermanent(err) {
				t.Errorf("Inspect: %v, want an error that may pass", err)
			}
		}
		s.set("default_transaction_read_only", "off")
		s.take(b, "x")
	})
}

// If the server warns that it has stopped waiting for the standby, the transaction has committed, even if an error
// follows. Here a raised warning stands in for the server's.
func TestErrorAfterAnUnconfirmedCommit(t *testing.T) {
	t.Parallel()
	ctx, db := t.Context(), newStore(t).driver().db
	config := db.config.Copy().ConnConfig
	onNotice := config.OnNotice
	config.OnNotice = func(conn *pgconn.PgConn, n *pgconn.Notice) {
		n.Routine = n.Message
		onNotice(conn, n)
	}
	conn, err := pgx.ConnectConfig(withHookArgs(ctx, new(hookArgs)), config) // or it would get the deadline of a cancel
	must(t, err)
	defer conn.Close(ctx)

	for _, c := range []struct {
		routine    string
		mayHaveRun bool
	}{{"SyncRepWaitForLSN", true}, {"another", false}} {
		_, err := sendOn[yes](ctx, ctx, db, conn, 0, "DO $$ BEGIN RAISE WARNING '"+c.routine+"'; RAISE query_canceled; END $$", nil)
		if !hasCode(err, "57014") || mayHaveRun(err) != c.mayHaveRun {
			t.Errorf("after a warning from %s: %v; may have run: %t, want %t", c.routine, err, mayHaveRun(err), c.mayHaveRun)
		}
	}
}

func TestPreparesOnlyWithoutAPooler(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	for server, want := range map[*testbed.Server]bool{s.server: true, testbed.PgBouncer(t, s.server): false} {
		b := (&store{t, server, s.schema}).driver()
		got, err := queryRow[yes](t.Context(), b.db, "SELECT coalesce(sum(generic_plans + custom_plans), 0) > 0 FROM pg_prepared_statements")
		if err != nil || got.Yes != want {
			t.Errorf("at %s, statements are prepared: %t, %v", server.Addr(), got.Yes, err)
		}
	}
}

// Vacuum often leaves the table empty. A plan that scans it would stay while it fills with dead rows.
func TestPlanOfAnEmptyTable(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	b := s.driver()
	s.exec("VACUUM ANALYZE public.distlock_locks")
	plan, err := query[struct{ Line string }](t.Context(), b.db, "EXPLAIN SELECT FROM public.distlock_locks WHERE prefix = '' AND name = ''")
	if err != nil || !strings.Contains(plan[0].Line, "Index") {
		t.Errorf("the plan is %v, %v", plan, err)
	}
}

func TestRenewalsGoFirst(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	b := s.driver()
	held, _ := s.take(b, "held")
	commit := s.begin("LOCK public.distlock_buckets")
	var calls []<-chan error
	for range 10 {
		calls = append(calls, start(func() error { return acquire(t.Context(), newLock(b, newName())) }))
	}
	s.awaitWaiting(cap(b.db.slots), "Lock") // all that may have a connection
	must(t, held.Renew(t.Context()))
	commit()
	for _, call := range calls {
		must(t, <-call)
	}
}

// That is what a client sees when the primary's address has moved to another machine.
func TestRenewalPassesADeadConnection(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := newStore(t)
	old := faultproxy.NewDialer()
	t.Cleanup(func() { old.Close() })
	var moved atomic.Bool
	l, _ := s.take(s.driverWith(func(ctx context.Context, network, address string) (net.Conn, error) {
		if moved.Load() {
			return new(net.Dialer).DialContext(ctx, network, address)
		}
		return old.Dial(ctx, network, address)
	}), "x")
	moved.Store(true)
	old.Cut()
	idle()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	must(t, l.Renew(ctx))
}

func TestImpatientCallerKeepsTheConnection(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	b := s.driver()
	s.take(b, "prepares the statement")
	commit := s.begin("LOCK public.distlock_buckets")
	ctx, cancel := context.WithCancel(t.Context())
	acquired := start(func() error { return acquire(ctx, newLock(b, "x")) })
	s.awaitWaiting(1, "Lock")
	cancel()
	canceled := time.Now()
	commit()
	if err := <-acquired; err != nil && time.Since(canceled) < grace {
		t.Errorf("Acquire has not waited for its reply: %v", err)
	}
}

// pgx alone would keep the connection for 15 s.
func TestSilentServerFreesThePool(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := newStore(t)
	proxy := faultproxy.NewDialer()
	t.Cleanup(func() { proxy.Close() })
	b := s.driverWith(proxy.Dial)
	proxy.Cut()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := acquire(ctx, newLock(b, "x")); err == nil || errors.Is(err, driver.ErrHeld) {
		t.Fatalf("Acquire: %v", err)
	}
	expect.Within(10*time.Second, 5*time.Millisecond)(t, "the pool is empty", func() bool { return b.db.hosts[0].pool.Stat().TotalConns() == 0 })
}
