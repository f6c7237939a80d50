package pgbackend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Each request is one transaction. Only one statement locks rows, and it is sent together with the commit. So a frozen client
// holds up nobody. These two statements override the defaults of the role and the database, for this transaction only.
const (
	readCommitted = "SET transaction_isolation = 'read committed'" // at a stricter level, requests fail under contention
	settingsSQL   = `
		SELECT current_setting('transaction_read_only') = 'on', ` + sessionSQL + `, ARRAY[
			CASE WHEN $1::bigint NOT IN (0, ` + startedSQL + `) THEN set_config('transaction_read_only', 'on', true) END, -- no write on another server
			set_config('synchronous_commit', 'on', true), set_config('lock_timeout', '5s', true),
			set_config('tcp_keepalives_idle', '5', true), set_config('tcp_keepalives_interval', '1', true), -- if the last bytes never arrive
			set_config('client_min_messages', 'warning', true), -- for errUnconfirmed
			set_config('bytea_output', 'hex', true), set_config('DateStyle', 'ISO', true), -- pgx reads no others
			set_config('enable_seqscan', 'off', true), set_config('jit', 'off', true)] -- a plan may date from an empty table`
)

const sessionSQL = "pg_backend_pid(), current_setting('synchronous_standby_names') <> '', " + startedSQL

// confirmIf returns a WITH query for a statement that says "no", and writes nothing, if condition holds. On a server
// with synchronous standbys, the query then locks a random bucket as a grant would, so that the commit waits for them.
// A former primary, whose data is old, cannot commit that.
func confirmIf(condition string) string {
	return `confirmed AS (
		INSERT INTO public.distlock_buckets (bucket, number)
		SELECT floor(random() * 1024), 0 WHERE current_setting('synchronous_standby_names') <> '' AND ` + condition + `
		ON CONFLICT (bucket) DO UPDATE SET number = 0 WHERE false
	)`
}

var (
	errUnconfirmed = errors.New("the commit was canceled before the synchronous standby had confirmed it")
	errReadOnly    = errors.New("the server is read-only")
)

// query runs a statement, and returns its rows once they are committed. The fields of Row match the columns in order.
func query[Row any](ctx context.Context, db *database, sql string, args ...any) ([]Row, error) {
	return sendInTurn[Row](ctx, db, ordinary, sql, args)
}

// queryGrant is queryRow for a statement that may grant a lock.
func queryGrant[Row any](ctx context.Context, db *database, sql string, args ...any) (Row, error) {
	return one(sendInTurn[Row](ctx, db, granting, sql, args))
}

// sendInTurn waits for a slot, so that calls leave a connection for renewals.
func sendInTurn[Row any](ctx context.Context, db *database, p purpose, sql string, args []any) ([]Row, error) {
	req := request{purpose: p}.paced()
	select {
	case db.slots <- struct{}{}:
		defer func() { <-db.slots }()
		return send[Row](ctx, db, req, sql, args)
	case <-ctx.Done():
		return nil, db.explain(fmt.Errorf("all connections are busy: %w", ctx.Err()))
	}
}

// queryFirst is query for renewals, which go before the statements that wait for a connection.
func queryFirst[Row any](ctx context.Context, db *database, sql string, args ...any) ([]Row, error) {
	if db.pooler.address.Load() != nil { // otherwise the checks themselves may use up the time
		defer context.AfterFunc(ctx, db.pooler.doubt)() // the retry may begin before the grace is over
	}
	return send[Row](ctx, db, request{purpose: renewing}, sql, args)
}

// send binds a statement to the current server, and tries again if the connection has led to another.
func send[Row any](ctx context.Context, db *database, req request, sql string, args []any) (rows []Row, err error) {
	for try := range 3 {
		var started int64
		started, err = db.admit(ctx, req, try > 0)
		if err != nil {
			return nil, err
		}
		rows, err = sendTo[Row](ctx, db, req, started, sql, args)
		if !errors.Is(err, errOtherServer) {
			break
		}
	}
	return rows, err
}

// sendTo runs a statement on the server that has started at this time, or on any primary if that is 0.
func sendTo[Row any](ctx context.Context, db *database, req request, started int64, sql string, args []any) ([]Row, error) {
	began := time.Now()
	rows, err := sendOnce[Row](ctx, db, req, started, sql, args)
	if errors.Is(err, errNeedsBegin) {
		rows, err = sendOnce[Row](ctx, db, req, started, sql, args)
	}
	if err == nil {
		db.pooler.busy.Store(time.Since(began) > slowReply)
	}
	return rows, err
}

func sendOnce[Row any](ctx context.Context, db *database, req request, started int64, sql string, args []any) ([]Row, error) {
	db.beginComparison(time.Now().Add(-db.maxAge() / 2)) // it runs beside a ping or a login
	conn, err := db.begin(ctx, req)
	if err != nil {
		return nil, err
	}
	db.awaitComparison(ctx, time.Now().Add(-db.maxAge()))
	var rows []Row
	c := conn.Conn()
	err = db.use(ctx, req, conn, func(sending context.Context) (err error) {
		rows, err = sendOn[Row](ctx, sending, db, c, started, sql, args)
		return err
	})
	if err != nil {
		return nil, err
	}
	return rows, nil
}

// sendOn runs a statement on conn. For sending, see use.
func sendOn[Row any](ctx, sending context.Context, db *database, conn *pgx.Conn, started int64, sql string, args []any) (rows []Row, err error) {
	pgConn := conn.PgConn()
	state := stateOf(pgConn)
	state.unconfirmed = false

	var s session
	batch := db.preamble(pgConn, started, &s)
	batch.Queue(inSchema(sql, db.schema), args...).Query(func(r pgx.Rows) (err error) {
		rows, err = pgx.CollectRows(r, pgx.RowToStructByPos[Row])
		return err
	})
	if inTransaction(pgConn) {
		batch.Queue("COMMIT")
		defer rollBack(pgConn)
	}
	if err := db.checkServer(ctx, pgConn, started); err != nil {
		return nil, err
	}
	// Preparing halves the server's work. But it fails behind a pooler, and its round trips would slow down a short job.
	if db.mayPrepare && !state.pooled && state.direct >= 10 {
		for _, q := range batch.QueuedQueries {
			if _, err := conn.Prepare(ctx, q.SQL, q.SQL); err != nil { // pgx does it only once
				return nil, db.explain(err)
			}
		}
	}
	if err := ctx.Err(); err != nil { // nothing that could commit has been sent
		return nil, db.explain(err)
	}
	err = conn.SendBatch(sending, batch).Close()
	if state.unconfirmed {
		err = cmp.Or(err, errUnconfirmed)
	}
	switch {
	case started != 0 && s.started != 0 && s.started != started:
		db.pooler.answered(pgConn, s)
		return nil, db.explain(errOtherServer)
	case s.readOnly, s.pid == 0 && hasCode(err, "0A000"): // a standby refuses readWrite
		db.leaveServer(ctx, pgConn)
		return nil, db.explain(errReadOnly)
	case err == nil:
		db.pooler.answered(pgConn, s)
		db.timelines.answered(started)
		return rows, nil
	case s.synchronous && hasCode(err, "22012"): // from noStandbySQL
		db.pooler.answered(pgConn, s)
		return nil, db.explain(errNeedsBegin)
	case rolledBack(err) && !state.unconfirmed:
		return nil, db.explain(err)
	}
	return nil, unknownOutcome{db.explain(err)}
}

// checkServer refuses conn if it is known not to lead to the server of a request, or if that may be a former primary.
func (db *database) checkServer(ctx context.Context, conn *pgconn.PgConn, started int64) error {
	state := stateOf(conn)
	if db.timelines.isFormer(state.started) {
		db.leaveServer(ctx, conn)
		return db.explain(errOtherServer)
	}
	ledElsewhere := started != 0 && started != state.started
	if ledElsewhere && (!state.pooled || db.timelines.isFormer(started)) { // a pooler may lead anywhere next time
		return db.explain(errOtherServer)
	}
	return db.checkHiders(started)
}

// preamble returns the statements that precede a request on conn. Their reply fills in s.
func (db *database) preamble(conn *pgconn.PgConn, started int64, s *session) *pgx.Batch {
	batch := new(pgx.Batch)
	batch.Queue(readCommitted)
	if stateOf(conn).pooled {
		batch.Queue(readWrite)
		batch.Queue(db.resetSQL)
	}
	batch.Queue(settingsSQL, started).QueryRow(func(r pgx.Row) error { return r.Scan(&s.readOnly, &s.pid, &s.synchronous, &s.started, nil) })
	if db.mayNeedBegin(conn) && !inTransaction(conn) {
		batch.Queue(noStandbySQL)
	}
	return batch
}

// A session is what a reply says about the server's process that has run the request.
type session struct {
	pid         uint32
	started     int64 // of the server
	readOnly    bool
	synchronous bool // commits wait for a standby
}

// leaveServer closes all connections to the host of conn. Its data may be old, and a new connection may find the primary.
func (db *database) leaveServer(ctx context.Context, conn *pgconn.PgConn) {
	_ = conn.Close(ctx) // or a renewal could get it
	db.pooler.doubt()
	stateOf(conn).host.pool.Reset()
}

// execScript runs several statements without parameters, as one transaction.
func (db *database) execScript(ctx context.Context, sql string) error {
	conn, err := db.acquire(ctx, request{})
	if err != nil {
		return err
	}
	pgConn := conn.Conn().PgConn()
	if stateOf(pgConn).pooled {
		sql = readWrite + ";" + db.resetSQL + ";" + sql
	}
	return db.use(ctx, request{}, conn, func(sending context.Context) error {
		if err := ctx.Err(); err != nil {
			return db.explain(err)
		}
		if err := pgConn.Exec(sending, readCommitted+";"+sql).Close(); err != nil {
			return db.explain(err)
		}
		return nil
	})
}

// queryRow is query for a statement that always returns one row.
func queryRow[Row any](ctx context.Context, db *database, sql string, args ...any) (Row, error) {
	return one(query[Row](ctx, db, sql, args...))
}

func one[Row any](rows []Row, err error) (row Row, _ error) {
	switch {
	case err != nil:
		return row, err
	case len(rows) != 1:
		return row, unknownOutcome{fmt.Errorf("unexpected reply: %d rows", len(rows))}
	}
	return rows[0], nil
}
