package pgbackend

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
)

// Behind a pooler such as PgBouncer, the driver shares sessions and a queue with the application.

// These statements undo, for one transaction, what other clients have left in a session. NULL stands for the configured
// value, so a database that an administrator has made read-only stays so. A role stays if the login lacks its rights.
const (
	readWrite = "SET transaction_read_only = off" // fails on a standby, and after the first query
	resetSQL  = `
		SELECT set_config('transaction_read_only', set_config('default_transaction_read_only', NULL, true), true),
			set_config('statement_timeout', NULL, true), set_config('search_path', NULL, true),
			set_config('row_security', NULL, true), set_config('enable_indexscan', NULL, true)`
	resetRoleSQL = `, CASE WHEN pg_has_role(session_user, current_user, 'USAGE') THEN set_config('role', NULL, true) END`
)

// A pooler is what the driver knows of the pooler in front of the server, if there is one.
//
// A ping, and the check of a new connection, would wait in its queue as long as the request itself. So renewals do without
// them, and so do calls while replies are slow. That lasts until a renewal times out.
type pooler struct {
	present     atomic.Bool // the latest reply came through a pooler
	synchronous atomic.Bool // it came from a server with synchronous standbys, with or without a pooler
	busy        atomic.Bool // it took longer than slowReply

	address   atomic.Pointer[string]    // where a pooler has last led to the primary; nil after doubt
	nextBegin atomic.Pointer[time.Time] // if it has refused BEGIN, when to try that again
}

const slowReply = 250 * time.Millisecond

func addressOf(conn *pgconn.PgConn) string { return conn.Conn().RemoteAddr().String() }

// answered records that the primary has answered on conn.
func (p *pooler) answered(conn *pgconn.PgConn, s session) {
	state := stateOf(conn)
	state.pooled = state.pooled || s.pid != conn.PID() // a pooler makes up the ID of a login
	state.started = s.started
	p.present.Store(state.pooled)
	p.synchronous.Store(s.synchronous)
	if !state.pooled {
		state.direct++
		return
	}
	p.address.Store(new(addressOf(conn)))
}

// doubt is called when the pooler may be dead, or no longer lead to the primary.
func (p *pooler) doubt() { p.address.Store(nil) }

// vouchesFor reports whether req may use conn unchecked.
func (p *pooler) vouchesFor(req request, conn *pgconn.PgConn) bool {
	address := p.address.Load()
	return (req.isRenewal() || p.busy.Load()) && address != nil && *address == addressOf(conn)
}

// sparesPing is vouchesFor for an idle connection. After a minute, a firewall may have dropped that.
func (p *pooler) sparesPing(req request, conn *pgconn.PgConn, idle time.Duration) bool {
	return stateOf(conn).pooled && idle < time.Minute && p.vouchesFor(req, conn) && isQuiet(conn)
}

const (
	readOnlySQL = "pg_is_in_recovery() OR set_config('default_transaction_read_only', NULL, true) = 'on'"
	primarySQL  = "SELECT " + readOnlySQL + ", " + sessionSQL
)

// requirePrimary makes pgx try the next host if this one is read-only, or a former primary. Each request checks that again.
func (db *database) requirePrimary(ctx context.Context, conn *pgconn.PgConn) error {
	if db.pooler.vouchesFor(hookArgsOf(ctx).request, conn) {
		stateOf(conn).pooled = true
		return nil
	}
	reply := conn.ExecParams(ctx, primarySQL, nil, nil, nil, nil).Read()
	row, err := one(reply.Rows, reply.Err)
	if err != nil {
		return err
	}
	var s session
	if err := pgx.ScanRow(pgtype.NewMap(), reply.FieldDescriptions, row, &s.readOnly, &s.pid, &s.synchronous, &s.started); err != nil {
		return err
	}
	switch {
	case s.readOnly:
		return errReadOnly
	case db.timelines.isFormer(s.started):
		return errFormerPrimary
	}
	db.pooler.answered(conn, s)
	return nil
}

// isQuiet reports whether nothing has arrived on an idle connection, not even its end. It sends nothing.
func isQuiet(conn *pgconn.PgConn) bool {
	for range 2 { // a goroutine that is delayed past the deadline does not read at all
		if conn.Conn().SetReadDeadline(time.Now().Add(time.Millisecond)) != nil { // an SSH tunnel has no deadlines
			return false
		}
		_, err := conn.ReceiveMessage(context.Background())
		if conn.Conn().SetReadDeadline(time.Time{}) != nil || !errors.Is(err, os.ErrDeadlineExceeded) {
			return false
		}
	}
	return true
}
