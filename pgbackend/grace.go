package pgbackend

import (
	"cmp"
	"context"
	"errors"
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
	// own connection to the server. But the reply may also be lost, and Close has 4 s by default to release what the
	// request has acquired.
	queuedGrace = 3500 * time.Millisecond
)

// graceFor returns the grace of the next step of req on conn. A renewal keeps the short one, since its retry may need
// its place in the pool.
func graceFor(req request, conn *pgconn.PgConn) time.Duration {
	mayBeQueued := stateOf(conn).pooled && !inTransaction(conn)
	if mayBeQueued && !req.isRenewal() {
		return queuedGrace
	}
	return grace
}

// withGrace returns the context for that step. pgx hands it to the graceHandler when it ends.
func withGrace(ctx context.Context, req request, conn *pgconn.PgConn) context.Context {
	if d := graceFor(req, conn); d != grace {
		return withHookArgs(ctx, &hookArgs{grace: d})
	}
	return ctx
}

// A graceHandler breaks a connection after the grace time, or as soon as the database is closed. The process may be
// about to end then, and the statement must be canceled before that.
type graceHandler struct {
	conn net.Conn
	open context.Context
	stop func() bool
}

func (h *graceHandler) HandleCancel(ctx context.Context) {
	delay := cmp.Or(hookArgsOf(ctx).grace, grace)
	_ = h.conn.SetDeadline(time.Now().Add(delay)) // fails only if the connection is closed
	h.stop = context.AfterFunc(h.open, func() { _ = h.conn.SetDeadline(time.Now()) })
}

func (h *graceHandler) HandleUnwatchAfterCancel() {
	h.stop()
	_ = h.conn.SetDeadline(time.Time{})
}

// closeBrokenSoon frees the place of a broken connection within the grace time. pgx cancels its statement over a second
// connection, and would wait 15 s for a silent server. Meanwhile no renewal could reach the next primary.
func (db *database) closeBrokenSoon(config *pgxpool.Config) {
	dial, beforeClose := config.ConnConfig.DialFunc, config.BeforeClose
	config.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if isOwnDial(ctx) {
			return dial(ctx, network, address)
		}
		return db.dialCancel(ctx, dial, network, address)
	}
	config.BeforeClose = func(conn *pgx.Conn) {
		if beforeClose != nil {
			beforeClose(conn)
		}
		if conn.IsClosed() {
			conn.PgConn().Conn().Close()
		}
	}
}

// dialCancel opens the connection for that cancel. A pooler gets only the cancels of cancelAndClose, which can
// wait for their answers.
func (db *database) dialCancel(ctx context.Context, dial pgconn.DialFunc, network, address string) (net.Conn, error) {
	if db.pooler.present.Load() {
		return nil, errors.ErrUnsupported
	}
	end := time.Now().Add(grace)
	ctx, cancel := context.WithDeadline(ctx, end)
	defer cancel()
	conn, err := dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	_ = conn.SetDeadline(end)
	return conn, nil
}
