package demo

import (
	"context"
	"database/sql"
	"net/url"

	_ "github.com/ncruces/go-sqlite3/driver" // registers "sqlite3"

	"example.com/distlock"
	"example.com/distlock/fence"
)

// A database is a SQLite file that all actors of a scene read and write.
type database struct {
	*sql.DB
	path string
}

// The names of the numbers in the database.
const (
	stockRow    = "stock"
	counterRow  = "counter"
	unfencedRow = "unfenced balance"
	fencedRow   = "fenced balance"
)

func openDatabase(path string) (*database, error) {
	db, err := sql.Open("sqlite3", "file:"+url.PathEscape(path)+
		"?_txlock=immediate&_pragma=busy_timeout(60000)&_pragma=synchronous(off)&_pragma=journal_mode(memory)")
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(1)
	return &database{db, path}, nil
}

func (db *database) create(ctx context.Context) error {
	_, err := db.ExecContext(ctx, fence.SQL{}.Schema()+`;
		CREATE TABLE numbers (name TEXT PRIMARY KEY, n INTEGER NOT NULL);
		CREATE TABLE payments (invoice INTEGER NOT NULL UNIQUE)`)
	return err
}

// fenced runs fn in a transaction, unless the fence refuses the token.
func (db *database) fenced(ctx context.Context, f fence.SQL, token distlock.Token, fn func(*sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // fails after Commit
	if err := f.Claim(ctx, tx, "account", token); err != nil {
		return err
	}
	if err := fn(tx); err != nil {
		return err
	}
	return tx.Commit()
}

// A querier is a database or a transaction.
type querier interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

func get(ctx context.Context, q querier, name string) (n int, err error) {
	err = q.QueryRowContext(ctx, `SELECT n FROM numbers WHERE name = ?`, name).Scan(&n)
	return n, err
}

func set(ctx context.Context, q querier, name string, n int) error {
	_, err := q.ExecContext(ctx, `REPLACE INTO numbers VALUES (?, ?)`, name, n)
	return err
}
