package pgbackend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A database sends statements. It knows nothing of locks.
type database struct {
	pool   *pgxpool.Pool
	slots  chan struct{} // one fewer than the pool has connections
	schema string        // quoted
	hosts  string
}

// grace is how long a request may outlast its context. Giving up breaks its connection, and a new one costs a
// busy server far more than the reply.
const grace = time.Second

// newDatabase changes config.
func newDatabase(config *pgxpool.Config, o Options) (db *database, err error) {
	c := config.ConnConfig
	db = &database{slots: make(chan struct{}, o.MaxConns-1), schema: quote(o.Schema), hosts: hostsOf(c)}
	config.MaxConns, config.MinConns, config.MinIdleConns = o.MaxConns, 0, 0
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, 5*time.Second) // an attempt occupies its place in the pool
	c.DefaultQueryExecMode = pgx.QueryExecModeExec             // a pooler may not keep prepared statements
	c.RuntimeParams["application_name"] = cmp.Or(c.RuntimeParams["application_name"], "distlock")
	c.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite // finds the primary among several hosts
	c.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.DeadlineContextWatcherHandler{Conn: conn.Conn(), DeadlineDelay: grace}
	}
	c.OnNotice = func(conn *pgconn.PgConn, n *pgconn.Notice) {
		if n.Routine == "SyncRepWaitForLSN" { // the message may be translated
			conn.CustomData()[unconfirmed] = true
		}
	}
	closeBrokenSoon(config)
	db.pool, err = pgxpool.NewWithConfig(context.Background(), config)
	return db, err
}

func hostsOf(c *pgx.ConnConfig) string {
	_, first := pgconn.NetworkAddress(c.Host, c.Port)
	hosts := []string{first}
	for _, f := range c.Fallbacks {
		_, address := pgconn.NetworkAddress(f.Host, f.Port)
		hosts = append(hosts, address)
	}
	return strings.Join(slices.Compact(hosts), ",")
}

// connecting is the key of a context that gets a connection from the pool.
type connecting struct{}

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
			conn.PgConn().Conn().Close()
		}
	}
}

// Each request is one transaction and one round trip, and only its last statement locks rows. So a client that
// freezes or vanishes holds up nobody. The first two statements override the defaults of the role and the database,
// for this transaction only. At a stricter level of isolation, requests would fail under contention.
const (
	readCommitted = "SET transaction_isolation = 'read committed'"
	settingsSQL   = `
		SELECT current_setting('transaction_read_only') = 'on',
			set_config('synchronous_commit', 'on', true), set_config('lock_timeout', '5s', true),
			set_config('client_min_messages', 'warning', true), set_config('bytea_output', 'hex', true), set_config('DateStyle', 'ISO', true)`
)

// unconfirmed is the key of a connection whose commit has stopped waiting for the synchronous standby. The server
// reports that only with a warning.
const unconfirmed = "distlock: unconfirmed"

var (
	errUnconfirmed = errors.New("the commit was canceled before the synchronous standby had confirmed it")
	errReadOnly    = errors.New("the server has become read-only")
)

// query runs a statement, and returns its rows once they are committed. The fields of Row match the columns in order.
func query[Row any](ctx context.Context, db *database, sql string, args ...any) ([]Row, error) {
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

	var batch pgx.Batch
	var readOnly bool
	batch.Queue(readCommitted)
	batch.Queue(settingsSQL).QueryRow(func(r pgx.Row) error { return r.Scan(&readOnly, nil, nil, nil, nil, nil) })
	batch.Queue(inSchema(sql, db.schema), args...).Query(func(r pgx.Rows) (err error) {
		rows, err = pgx.CollectRows(r, pgx.RowToStructByPos[Row])
		return err
	})
	err = conn.SendBatch(ctx, &batch).Close()
	if _, ok := conn.Conn().PgConn().CustomData()[unconfirmed]; ok {
		delete(conn.Conn().PgConn().CustomData(), unconfirmed)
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

func (db *database) acquire(ctx context.Context) (*pgxpool.Conn, error) {
	conn, err := db.pool.Acquire(context.WithValue(ctx, connecting{}, true))
	if err != nil {
		return nil, db.explain(err)
	}
	return conn, nil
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
