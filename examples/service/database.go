package main

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"
	_ "github.com/ncruces/go-sqlite3/driver"

	"example.com/distlock/fence"
)

// maxTransaction is long enough to wait until PostgreSQL has ended the transaction of a paused replica.
const maxTransaction = 10 * time.Second

// A database is PostgreSQL or SQLite. SQLite is only for trials and tests, since it has no server that
// could end the transaction of a paused replica.
type database struct {
	*sql.DB
	postgres bool
}

var (
	// An @ in any other place means that a part of the password would be read, and logged, as something else.
	postgresURL = regexp.MustCompile(`^postgres(ql)?://([^@/?]*@)?[^@]*$`)
	otherSource = regexp.MustCompile(`^$|://|:.*@|^\w+\s*=`)
	// Without the right escapes, such a password ends up in the name of a parameter, database, user or file.
	loosePassword = regexp.MustCompile(`(?i)(password|pwd)\s*=|//[^:@]*%3a`)
)

// These errors replace those that may quote a password.
var (
	errSource = errors.New("-db must be an SQLite file, or a postgres:// URL with valid parameters and percent-encoded special characters")
	errHidden = errors.New("cannot connect; to see the reason, move the password from -db to PGPASSWORD")
)

func connect(source string) (*database, error) {
	switch {
	case postgresURL.MatchString(source):
		config, err := pgx.ParseConfig(source)
		if err != nil {
			return nil, errSource
		}
		config.DefaultQueryExecMode = pgx.QueryExecModeExec // prepares no statements, so it works behind any PgBouncer
		return &database{DB: stdlib.OpenDB(*config), postgres: true}, nil
	case otherSource.MatchString(source), loosePassword.MatchString(source):
		return nil, errSource
	}
	slog.Warn("using SQLite, which is only for trials; all replicas must share this file", "file", source)
	pool, err := sql.Open("sqlite3", "file:"+url.PathEscape(source)+"?_txlock=immediate&_pragma=busy_timeout(10000)")
	return &database{DB: pool}, err
}

func openDatabase(ctx context.Context, source string) (*database, error) {
	db, err := connect(strings.TrimSpace(source))
	if err != nil {
		return nil, err
	}
	const connections = 10 // a burst of requests must not fill the server
	db.SetMaxOpenConns(connections)
	db.SetMaxIdleConns(connections)
	if err := db.transact(ctx, db.migrate); err != nil {
		if _, ok := errors.AsType[*pgconn.ConnectError](err); ok && loosePassword.MatchString(source) {
			err = errHidden
		}
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}

// transact calls fn in a transaction, and commits it if fn returns nil. The transaction fails after
// maxTransaction, or after 5 s without a statement. So make no slow calls in it. Keep its results small too, since
// a replica that is paused while it receives a large one does not count as idle.
func (db *database) transact(ctx context.Context, fn func(context.Context, *sql.Tx) error) error {
	ctx, cancel := context.WithTimeout(ctx, maxTransaction)
	defer cancel()
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if db.postgres { // a paused replica cannot roll back, so the server must do that
		if _, err := tx.ExecContext(ctx, `SET LOCAL idle_in_transaction_session_timeout = '5s'`); err != nil {
			return err
		}
	}
	if err := fn(ctx, tx); err != nil {
		return err
	}
	return tx.Commit()
}

// migrate stands for your migrations. It creates the tables, and the orders 1 to 100.
func (db *database) migrate(ctx context.Context, tx *sql.Tx) error {
	if db.postgres { // two replicas must not create a table at once
		if _, err := tx.ExecContext(ctx, `SELECT pg_advisory_xact_lock(hashtext('example/migrate'))`); err != nil {
			return err
		}
	}
	_, err := tx.ExecContext(ctx, fence.SQL{}.Schema()+`;
		CREATE TABLE IF NOT EXISTS progress (id INTEGER PRIMARY KEY, batch BIGINT NOT NULL);
		INSERT INTO progress VALUES (1, 0) ON CONFLICT DO NOTHING;
		CREATE TABLE IF NOT EXISTS orders (
			id    BIGINT  PRIMARY KEY,
			paid  BOOLEAN NOT NULL DEFAULT FALSE,
			fence BIGINT  NOT NULL DEFAULT 0
		);
		WITH RECURSIVE n(id) AS (SELECT 1 UNION SELECT id + 1 FROM n WHERE id < 100)
			INSERT INTO orders (id) SELECT id FROM n WHERE NOT EXISTS (SELECT 1 FROM orders)`)
	if err != nil {
		return err
	}
	return db.addGeneration(ctx, tx)
}

// addGeneration is a step of its own, so that it also serves a table in use that has only the column fence. It
// looks first, since even ADD COLUMN IF NOT EXISTS would lock the table at each start.
func (db *database) addGeneration(ctx context.Context, tx *sql.Tx) error {
	query := `SELECT count(*) FROM pragma_table_info('orders') WHERE name = 'fence_generation'`
	if db.postgres {
		query = `SELECT count(*) FROM pg_attribute WHERE attrelid = 'orders'::regclass AND attname = 'fence_generation'`
	}
	var found int
	if err := tx.QueryRowContext(ctx, query).Scan(&found); err != nil || found > 0 {
		return err
	}
	_, err := tx.ExecContext(ctx, `ALTER TABLE orders ADD COLUMN fence_generation BIGINT NOT NULL DEFAULT 0`)
	return err
}
