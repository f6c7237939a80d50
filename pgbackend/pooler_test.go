package pgbackend

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// pooled returns the store behind a PgBouncer that has one session for all its clients.
func (s *store) pooled(settings ...string) *store {
	return &store{s.t, testbed.PgBouncer(s.t, s.server, testbed.PostgresSettings(append(settings, "default_pool_size=1")...)), s.schema}
}

// neighbor returns a function that runs statements as another client of a pooler.
func (s *store) neighbor() func(sql string) {
	conn, err := pgx.Connect(s.t.Context(), s.server.PostgresURL()+"&default_query_exec_mode=simple_protocol")
	must(s.t, err)
	s.t.Cleanup(func() { conn.Close(context.Background()) })
	return func(sql string) {
		s.t.Helper()
		_, err := conn.Exec(s.t.Context(), sql)
		must(s.t, err)
	}
}

// idle lets so much time pass that the pool would ping a connection.
func idle() { time.Sleep(1100 * time.Millisecond) }

func brief(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

func TestLeftoversInASession(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	role, _ := s.newRole()
	s.exec("CREATE FUNCTION public.clock_timestamp() RETURNS timestamptz RETURN 'infinity'::timestamptz")
	s = s.pooled()
	run := s.neighbor()
	run("SET default_transaction_read_only = on; SET statement_timeout = '1h'; SET search_path = " + s.schema + ", pg_catalog; SET ROLE " + role)
	b := s.driver()
	l, _ := s.take(b, "x")
	must(t, l.Renew(t.Context()))
	if reset, err := queryRow[yes](t.Context(), b.db, "SELECT current_setting('statement_timeout') = '0'"); !reset.Yes {
		t.Errorf("the neighbor's timeout applies: %v", err)
	}
	run("DO $$ BEGIN ASSERT current_user <> session_user AND current_setting('transaction_read_only')::bool; END $$")
}

// A writeCounter counts the requests of a connection.
type writeCounter struct {
	net.Conn
	writes *atomic.Int32
}

func (c writeCounter) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

func TestPoolerIsPingedOnlyInDoubt(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := newStore(t).pooled()
	var writes atomic.Int32
	var proxy atomic.Pointer[faultproxy.Proxy]
	move := func() (old *faultproxy.Proxy) {
		p := faultproxy.NewDialer()
		t.Cleanup(func() { p.Close() })
		return proxy.Swap(p)
	}
	move()
	b := s.driverWith(func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := proxy.Load().Dial(ctx, network, address)
		return writeCounter{conn, &writes}, err
	})
	l, _ := s.take(b, "x")
	wantWrites := func(what string, busy bool, n int32, request func() error) {
		t.Helper()
		idle()
		b.db.pooler.busy.Store(busy)
		writes.Store(0)
		if must(t, request()); writes.Load() != n {
			t.Errorf("%s waits in the pooler's queue %d times, want %d", what, writes.Load(), n)
		}
	}
	call := func() error { return acquire(t.Context(), newLock(b, newName())) }
	wantWrites("a renewal", false, 1, func() error { return l.Renew(t.Context()) })
	wantWrites("a call", false, 2, call)
	if _, err := queryRow[yes](t.Context(), b.db, "SELECT true FROM pg_sleep($1)", slowReply.Seconds()); !b.db.pooler.busy.Load() {
		t.Errorf("a slow reply has gone unnoticed: %v", err)
	}
	wantWrites("a call after a slow reply", true, 1, call)

	move().Close()
	idle()
	want(t, "a renewal after the pooler has closed the connection", l.Renew(t.Context()), nil)

	first, err := b.db.acquire(t.Context(), request{})
	must(t, err)
	must(t, borrow(t.Context(), b.db))
	first.Release()
	move().Cut()
	idle()
	ctx := brief(t)
	failed := start(func() error { return l.Renew(ctx) })
	<-ctx.Done()
	eventually(t, "the pooler is in doubt", func() bool { return b.db.pooler.address.Load() == nil })
	if len(failed) > 0 {
		t.Error("the doubt has come only after the grace")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	must(t, l.Renew(ctx)) // passes the second dead connection
	if <-failed == nil {
		t.Error("a dead connection has answered")
	}
}

// A tunnelConn has no deadlines, like a connection through SSH.
type tunnelConn struct{ net.Conn }

func (tunnelConn) SetReadDeadline(time.Time) error { return errors.ErrUnsupported }

func TestPoolerBehindATunnel(t *testing.T) {
	t.Parallel()
	s := newStore(t).pooled()
	b := s.driverWith(func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		context.AfterFunc(t.Context(), func() { conn.Close() })
		return tunnelConn{conn}, nil
	})
	l, _ := s.take(b, "x")
	idle()
	renewed := start(func() error { return l.Renew(t.Context()) })
	eventually(t, "the request on an idle connection returns", func() bool { return len(renewed) > 0 })
	must(t, <-renewed)
}

// The subtests take turns on a server of their own.
func TestServerEventsBehindAPooler(t *testing.T) {
	t.Parallel()
	server := testbed.Postgres(t, testbed.Own(), unkind)

	t.Run("read-only", func(t *testing.T) {
		s := &store{t, server, "public"}
		b := s.pooled().driver()
		s.set("default_transaction_read_only", "on")
		defer s.set("default_transaction_read_only", "off")
		for range 2 { // on the old connection, and on a new one
			want(t, "Acquire", acquire(t.Context(), newLock(b, "refused")), errReadOnly)
		}
	})

	t.Run("absent-standby", func(t *testing.T) {
		s := &store{t, server, "public"}
		held, _ := s.take(s.driver(), "held")
		s.set("synchronous_standby_names", "absent")
		s.server.Restart(t, true)
		pooler := s.pooled()
		b, run := pooler.driver(), pooler.neighbor()

		waiter := newLock(b, "held")
		want(t, "a poll, which waits for no standby", poll(t.Context(), waiter), driver.ErrHeld)
		must(t, waiter.Release(t.Context()))
		sent := time.Now()
		_, err := queryRow[yes](t.Context(), b.db, "SELECT missing")
		lost := b.db.hosts[0].pool.Stat().IdleConns() == 0 && time.Since(sent) < grace // the driver gives up on a slower rollback
		if !rolledBack(err) || lost {
			t.Errorf("an error has cost the connection: %v", err)
		}

		b.db.pooler.synchronous.Store(false) // as if the setting were new
		ctx, cancel := context.WithCancel(t.Context())
		granted := start(func() error { _, err := newLock(b, "at the server").takeTurn(ctx); return err })
		s.awaitWaiting(1, "SyncRep")
		cancel()
		<-granted
		s.awaitWaiting(0, "SyncRep")

		must(t, b.Check(t.Context()))
		run("BEGIN") // occupies the session
		ctx = brief(t)
		acquired := start(func() error { return acquire(ctx, newLock(b, "late")) })
		<-ctx.Done()
		run("COMMIT")
		if err := <-acquired; err == nil || mayHaveRun(err) {
			t.Errorf("got %v, want a request that was not sent", err)
		}

		run("BEGIN")
		held.b = b
		if err := held.Renew(brief(t)); err == nil || mayHaveRun(err) {
			t.Errorf("got %v, want a request that cannot run any more", err)
		}
	})

	t.Run("statement-mode", func(t *testing.T) {
		tier.Slow(t) // a slow login is followed by a second one
		s := &store{t, server, "public"}
		s.driver() // creates the tables
		s.set("synchronous_standby_names", "absent")
		s.server.Restart(t, true)
		b := s.pooled("pool_mode=statement").driver()
		logins := func(when string, want int64) {
			t.Helper()
			if got := b.db.hosts[0].pool.Stat().NewConnsCount(); got != want {
				t.Errorf("%d logins after %s, want %d", got, when, want)
			}
		}
		logins("the first calls", 2)
		b.db.pooler.nextBegin.Store(new(time.Time))
		_, err := queryFirst[yes](t.Context(), b.db, "SELECT true")
		must(t, err)
		logins("a renewal, hours later", 2)
		must(t, errors.Join(b.Check(t.Context()), b.Check(t.Context())))
		logins("two more calls", 3)

		b = s.pooled().driver()
		b.db.pooler.nextBegin.Store(new(time.Time)) // as if the mode had changed
		must(t, b.Check(t.Context()))
		if !b.db.pooler.triesBegin(request{purpose: renewing}) {
			t.Error("renewals still go without BEGIN")
		}
	})
}
