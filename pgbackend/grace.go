package pgbackend

import (
	"context"
	"net"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// This file ends requests whose callers have left.

const (
	// grace is how long a request may outlast its context. Giving up breaks its connection, and a new one costs a
	// busy server far more than the reply.
	grace = time.Second

	// queuedGrace is for a request that may be in a pooler's queue. The pooler would still send it, and then replace its
	// own connection to the server.
	queuedGrace = 5 * time.Second
)

// queued is the key of a context that gets queuedGrace.
type queued struct{}

// withGrace returns the context for the next step on conn. A renewal keeps the short grace, since its retry may need
// its place in the pool.
func withGrace(ctx context.Context, conn *pgconn.PgConn) context.Context {
	if !stateOf(conn).pooled || inTransaction(conn) || isRenewal(ctx) {
		return ctx
	}
	return context.WithValue(ctx, queued{}, true)
}

type graceHandler struct {
	pgconn.DeadlineContextWatcherHandler
}

func (h *graceHandler) HandleCancel(ctx context.Context) {
	if h.DeadlineDelay = grace; ctx.Value(queued{}) != nil {
		h.DeadlineDelay = queuedGrace
	}
	h.DeadlineContextWatcherHandler.HandleCancel(ctx)
}

// closeBrokenSoon frees the place of a broken connection within the grace time. pgx cancels its statement over a second
// connection, and would wait 15 s for a silent server. Meanwhile no renewal could reach the next primary.
func closeBrokenSoon(config *pgxpool.Config) {
	dial, beforeClose := config.ConnConfig.DialFunc, config.BeforeClose
	config.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if ctx.Value(connecting{}) != nil {
			return dial(ctx, network, address)
		}
		end := time.Now().Add(grace)
		ctx, cancel := context.WithDeadline(ctx, end)
		defer cancel()
		conn, err := dial(ctx, network, address)
		if err == nil {
			_ = conn.SetDeadline(end) // fails only if conn is closed
		}
		return conn, err
	}
	config.BeforeClose = func(conn *pgx.Conn) {
		if beforeClose != nil {
			beforeClose(conn)
		}
		if conn.IsClosed() {
			select {
			case <-conn.PgConn().CleanupDone(): // a pooler passes a cancel on only while the connection is open
			case <-time.After(grace):
				conn.PgConn().Conn().Close()
			}
		}
	}
}
