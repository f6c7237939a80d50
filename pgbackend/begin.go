package pgbackend

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A request in PgBouncer's queue cannot be canceled, and still runs after its client has left. If its commit then waits for
// an absent standby, its process stays, and PgBouncer starts another. A fleet would fill the server within a minute.
//
// So where commits wait for a standby, only BEGIN waits in the queue. That costs a round trip.

// The timeout frees the session if the client freezes.
const beginSQL = "BEGIN; SET LOCAL idle_in_transaction_session_timeout = '5s'"

// noStandbySQL fails a request without BEGIN if a standby has become synchronous since the last reply.
const noStandbySQL = "SELECT 1 / (current_setting('synchronous_standby_names') = '')::int"

var errNeedsBegin = errors.New("a standby has become synchronous")

func (db *database) mayNeedBegin(conn *pgconn.PgConn) bool {
	return stateOf(conn).pooled && db.pooler.nextBegin.Load() == nil
}

// triesBegin reports whether a request through the pooler should start with BEGIN. In statement mode, the refusal costs the
// connection. So it is left to a single call, not a renewal, to find out whether the mode has changed.
func (p *pooler) triesBegin(req request) bool {
	if !p.synchronous.Load() {
		return false
	}
	next := p.nextBegin.Load()
	if next == nil {
		return true
	}
	if req.isRenewal() || !time.Now().After(*next) {
		return false
	}
	return p.nextBegin.CompareAndSwap(next, inAnHourOrTwo())
}

func inAnHourOrTwo() *time.Time { return new(time.Now().Add(time.Hour + rand.N(time.Hour))) }

// begin returns a connection for one request. If that is inTransaction, the caller must commit.
func (db *database) begin(ctx context.Context, req request) (*pgxpool.Conn, error) {
	conn, err := db.acquire(ctx, req)
	if err != nil {
		return nil, err
	}
	pgConn := conn.Conn().PgConn()
	if !stateOf(pgConn).pooled || !db.pooler.triesBegin(req) {
		return conn, nil
	}
	err = pgConn.Exec(withGrace(ctx, req, pgConn), beginSQL).Close()
	if err == nil {
		db.pooler.nextBegin.Store(nil)
		return conn, nil
	}
	db.release(conn)
	if fromPgBouncer(err, "transaction blocks not allowed") {
		db.pooler.nextBegin.Store(inAnHourOrTwo())
		return db.acquire(ctx, req)
	}
	return nil, db.explain(err)
}

func inTransaction(conn *pgconn.PgConn) bool { return conn.TxStatus() != 'I' }

// rollBack ends a transaction that has not committed. Otherwise both the pool and the pooler would have to log in again.
func rollBack(conn *pgconn.PgConn) {
	if inTransaction(conn) {
		ctx, cancel := context.WithTimeout(context.Background(), grace/4)
		defer cancel()
		_ = conn.Exec(ctx, "ROLLBACK").Close() // if it fails, the pool closes conn
	}
}
