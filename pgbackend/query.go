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

// Each request is one transaction, sent in one piece, and only its last statement locks rows. So a frozen client holds
// up nobody. The first two statements override the defaults of the role and the database, for this transaction only.
const (
	readCommitted = "SET transaction_isolation = 'read committed'" // at a stricter level, requests fail under contention
	settingsSQL   = `
		SELECT current_setting('transaction_read_only') = 'on', pg_backend_pid(), ARRAY[
			set_config('synchronous_commit', 'on', true), set_config('lock_timeout', '5s', true),
			set_config('tcp_keepalives_idle', '5', true), set_config('tcp_keepalives_interval', '1', true), -- if the last bytes never arrive
			set_config('client_min_messages', 'warning', true), -- for errUnconfirmed
			set_config('bytea_output', 'hex', true), set_config('DateStyle', 'ISO', true), -- pgx reads no others
			set_config('enable_seqscan', 'off', true), set_config('jit', 'off', true)] -- a plan may date from an empty table`
)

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
	errReadOnly    = errors.New("the server has become read-only")
)

// query runs a statement, and returns its rows once they are committed. The fields of Row match the columns in order.
func query[Row any](ctx context.Context, db *database, sql string, args ...any) ([]Row, error) {
	ctx = context.WithValue(ctx, pacedSince{}, time.Now())
	select {
	case db.slots <- struct{}{}:
		defer func() { <-db.slots }()
		return queryFirst[Row](ctx, db, sql, args...)
	case <-ctx.Done():
		return nil, db.explain(fmt.Errorf("all connections are busy: %w", ctx.Err()))
	}
}

// queryFirst is like query, but goes before the statements that wait for a connection.
func queryFirst[Row any](ctx context.Context, db *database, sql string, args ...any) (rows []Row, err error) {
	conn, err := db.acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Release()
	state := stateOf(conn.Conn().PgConn())
	state.unconfirmed = false

	var batch pgx.Batch
	var readOnly bool
	var pid uint32
	batch.Queue(readCommitted)
	batch.Queue(settingsSQL).QueryRow(func(r pgx.Row) error { return r.Scan(&readOnly, &pid, nil) })
	batch.Queue(inSchema(sql, db.schema), args...).Query(func(r pgx.Rows) (err error) {
		rows, err = pgx.CollectRows(r, pgx.RowToStructByPos[Row])
		return err
	})
	// Preparing halves the server's work. But it fails behind a pooler, and its round trips would slow down a short job.
	if db.mayPrepare && state.direct >= 10 {
		for _, q := range batch.QueuedQueries {
			if _, err := conn.Conn().Prepare(ctx, q.SQL, q.SQL); err != nil { // pgx does it only once
				return nil, db.explain(err)
			}
		}
	}
	err = conn.SendBatch(ctx, &batch).Close()
	if pid == conn.Conn().PgConn().PID() {
		state.direct++
	}
	if state.unconfirmed {
		err = cmp.Or(err, errUnconfirmed)
	}
	if readOnly { // a standby's data may be old, and a new connection may find the primary
		err = errReadOnly
		db.pool.Reset()
	}
	if err == nil {
		return rows, nil
	}
	if e, ok := errors.AsType[*pgconn.PgError](err); readOnly || ok && e.SeverityUnlocalized == "ERROR" {
		return nil, db.explain(err) // the transaction was rolled back
	}
	return nil, unknownOutcome{db.explain(err)}
}

// execScript runs several statements without parameters, as one transaction.
func (db *database) execScript(ctx context.Context, sql string) error {
	conn, err := db.acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release()
	if err := conn.Conn().PgConn().Exec(ctx, readCommitted+";"+sql).Close(); err != nil {
		return db.explain(err)
	}
	return nil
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
