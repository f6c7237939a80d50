package pgbackend

import (
	"cmp"
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock/internal/core/task"
)

// A slowServer knows only logins, pings and cancels, so that their timeouts can pass in virtual time.
type slowServer struct {
	login, ping time.Duration
	cancel      time.Duration
	refusal     time.Duration // how long that takes
	maxConns    int32         // of the pool; default: 4
	next        *slowServer   // the URL's second host

	configure func(*pgxpool.Config) // sets the hooks of the user's pool

	dials      atomic.Int32
	refuses    atomic.Bool
	noDatabase atomic.Bool
	silentUpTo atomic.Int32 // the connections of so many dials get no more replies
}

func (s *slowServer) database(t *testing.T) *database {
	t.Helper()
	hosts := "127.0.0.1:1"
	if s.next != nil {
		hosts += ",127.0.0.1:2"
	}
	config, err := pgxpool.ParseConfig("postgres://" + hosts + "/shop?sslmode=disable")
	must(t, err)
	config.ConnConfig.DialFunc = func(ctx context.Context, _, address string) (net.Conn, error) {
		s := s
		if strings.HasSuffix(address, ":2") {
			s = s.next
		}
		dial := s.dials.Add(1)
		if s.refuses.Load() {
			task.Sleep(ctx, s.refusal)
			return nil, net.ErrClosed
		}
		client, server := net.Pipe()
		go s.serve(t.Context(), server, dial)
		return client, nil
	}
	if s.configure != nil {
		s.configure(config)
	}
	db, err := newDatabase(config, settings{MaxConns: cmp.Or(s.maxConns, 4)})
	must(t, err)
	config.ConnConfig.ValidateConnect = nil
	t.Cleanup(db.close)
	return db
}

func (s *slowServer) serve(ctx context.Context, conn net.Conn, dial int32) {
	defer conn.Close()
	client := pgproto3.NewBackend(conn, conn)
	for request, err := client.ReceiveStartupMessage(); err == nil; request, err = client.Receive() {
		delay := s.ping
		switch request.(type) {
		case *pgproto3.StartupMessage:
			if delay = s.login; s.noDatabase.Load() {
				client.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "3D000"})
			}
			client.Send(new(pgproto3.AuthenticationOk))
			client.Send(&pgproto3.BackendKeyData{SecretKey: make([]byte, 4)})
		case *pgproto3.Query:
			client.Send(new(pgproto3.EmptyQueryResponse))
		case *pgproto3.CancelRequest:
			task.Sleep(ctx, s.cancel)
			return
		default:
			return
		}
		if dial <= s.silentUpTo.Load() {
			delay = time.Hour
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

func borrow(ctx context.Context, db *database) error { return borrowFor(ctx, db, request{}) }

func borrowFor(ctx context.Context, db *database, req request) error {
	conn, err := db.acquire(ctx, req)
	if err == nil {
		conn.Release()
	}
	return err
}

// fill leaves n idle connections in the pool, which then need a ping.
func fill(t *testing.T, db *database, n int) {
	t.Helper()
	defer time.Sleep(2 * time.Second)
	for range n {
		conn, err := db.acquire(t.Context(), request{})
		must(t, err)
		defer conn.Release()
	}
}

// wantConn checks how long a request waits for its connection.
func wantConn(t *testing.T, db *database, what string, after time.Duration) {
	t.Helper()
	began := time.Now()
	if err := borrow(t.Context(), db); err != nil || time.Since(began) != after {
		t.Errorf("%s: got %v after %v, want a connection after %v", what, err, time.Since(began), after)
	}
}
