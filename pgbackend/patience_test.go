package pgbackend

import (
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A slowServer knows only logins, pings and cancels, so that their timeouts can pass in virtual time.
type slowServer struct {
	login, ping time.Duration
	cancel      time.Duration
	dials       atomic.Int32
	refuses     atomic.Bool
	prepareConn func(context.Context, *pgx.Conn) (bool, error) // the hook of the user's pool
}

func (s *slowServer) database(t *testing.T) *database {
	t.Helper()
	config, err := pgxpool.ParseConfig("postgres://127.0.0.1/shop?sslmode=disable")
	must(t, err)
	config.ConnConfig.DialFunc = func(context.Context, string, string) (net.Conn, error) {
		if s.dials.Add(1); s.refuses.Load() {
			return nil, net.ErrClosed
		}
		client, server := net.Pipe()
		go s.serve(t.Context(), server)
		return client, nil
	}
	config.PrepareConn = s.prepareConn
	db, err := newDatabase(config, settings{Options: Options{MaxConns: 4}})
	must(t, err)
	config.ConnConfig.ValidateConnect = nil
	t.Cleanup(db.close)
	return db
}

func (s *slowServer) serve(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	client := pgproto3.NewBackend(conn, conn)
	for request, err := client.ReceiveStartupMessage(); err == nil; request, err = client.Receive() {
		delay := s.ping
		switch request.(type) {
		case *pgproto3.StartupMessage:
			delay = s.login
			client.Send(new(pgproto3.AuthenticationOk))
			client.Send(&pgproto3.BackendKeyData{SecretKey: make([]byte, 4)})
		case *pgproto3.Query:
			client.Send(new(pgproto3.EmptyQueryResponse))
		case *pgproto3.CancelRequest:
			await(ctx, nil, s.cancel)
			return
		default:
			return
		}
		client.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		select {
		case <-time.After(delay):
			_ = client.Flush() // Receive fails too
		case <-ctx.Done():
			return
		}
	}
}

func borrow(ctx context.Context, db *database) error {
	conn, err := db.acquire(ctx)
	if err == nil {
		conn.Release()
	}
	return err
}

func TestSlowPingKeepsItsConnection(t *testing.T) {
	for ping, conns := range map[time.Duration]int32{time.Second: 1, 4 * time.Second: 2, time.Hour: 1} {
		synctest.Test(t, func(t *testing.T) {
			db := (&slowServer{ping: ping}).database(t)
			must(t, borrow(t.Context(), db))
			time.Sleep(2 * time.Second)
			start := time.Now()
			must(t, borrow(t.Context(), db))
			took := time.Since(start)
			time.Sleep(2 * patientPing)
			if pool := db.pool.Stat(); took != min(ping, 1250*time.Millisecond) || pool.IdleConns() != conns || pool.TotalConns() != conns {
				t.Errorf("with a ping of %v, the caller has waited for %v, and %d of %d connections are idle; want %d",
					ping, took, pool.IdleConns(), pool.TotalConns(), conns)
			}
		})
	}
}

func TestOnePatientAttemptFollowsTimeouts(t *testing.T) {
	for login, conns := range map[time.Duration]int32{15 * time.Second: 1, time.Hour: 0} {
		synctest.Test(t, func(t *testing.T) {
			server := &slowServer{login: login, ping: 2 * time.Second}
			db := server.database(t)
			for range 2 {
				want(t, "a slow login", borrow(t.Context(), db), context.DeadlineExceeded)
			}
			time.Sleep(time.Minute)
			if got := db.pool.Stat().TotalConns(); got != conns || server.dials.Load() != 3 {
				t.Errorf("with a login of %v, %d attempts have left %d connections; want 3 and %d", login, server.dials.Load(), got, conns)
			}
		})
	}
}

func TestPatientAttemptHoldsUpNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := &slowServer{login: time.Hour}
		db := server.database(t)
		want(t, "a slow login", borrow(t.Context(), db), context.DeadlineExceeded)
		if synctest.Wait(); len(db.slots) != 1 {
			t.Error("the patient attempt has the place of the renewals")
		}
		time.Sleep(maxPause)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, _ = query[struct{}](ctx, db, "SELECT"); server.dials.Load() != 3 {
			t.Errorf("%d attempts, want the first, the patient one, and that of the next call", server.dials.Load())
		}
	})
}

// A ping could time out, and cost a busy server the next login.
func TestSlowLoginNeedsNoPing(t *testing.T) {
	for name, server := range map[string]*slowServer{"without a hook": {}, "with a hook": {prepareConn: acceptConn}} {
		synctest.Test(t, func(t *testing.T) {
			server.login, server.ping = 2*time.Second, 2*time.Second
			start := time.Now()
			must(t, borrow(t.Context(), server.database(t)))
			if took := time.Since(start); took != server.login || server.dials.Load() != 1 {
				t.Errorf("%s, the first connection took %v and %d attempts", name, took, server.dials.Load())
			}
		})
	}
}

func acceptConn(context.Context, *pgx.Conn) (bool, error) { return true, nil }

func TestHookGetsNoDeadConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var seen []*pgx.Conn
		db := (&slowServer{ping: time.Hour, prepareConn: func(_ context.Context, conn *pgx.Conn) (bool, error) {
			seen = append(seen, conn)
			return true, nil
		}}).database(t)
		must(t, borrow(t.Context(), db))
		time.Sleep(2 * time.Second)
		must(t, borrow(t.Context(), db))
		if len(seen) != 2 || seen[0] == seen[1] {
			t.Error("the hook has got the idle connection before its ping")
		}
	})
}

// Retries would keep such a connection from ever being idle for long enough to get a ping.
func TestHookCannotKeepAClosedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := (&slowServer{prepareConn: func(ctx context.Context, conn *pgx.Conn) (bool, error) {
			return true, conn.Ping(ctx)
		}}).database(t)
		conn, err := db.acquire(t.Context())
		must(t, err)
		must(t, conn.Conn().PgConn().Conn().Close())
		conn.Release()
		want(t, "the hook's request", borrow(t.Context(), db), io.ErrClosedPipe)
		must(t, borrow(t.Context(), db))
	})
}

func TestPatientAttemptLeavesIdleConnectionAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := new(slowServer).database(t)
		must(t, borrow(t.Context(), db))
		db.connectPatiently()
		if synctest.Wait(); db.pool.Stat().AcquireCount() != 1 {
			t.Error("the patient attempt has taken the idle connection")
		}
	})
}
