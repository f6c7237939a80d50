package fence

import (
	"context"
	"database/sql"

	"example.com/distlock"
	"example.com/distlock/fence/internal/sqlfence"
)

// The tests use the SQLite driver ncruces/go-sqlite3, which compiles fastest. With the race detector, on two
// busy cores, it takes 18 s, modernc.org/sqlite 28 s, and mattn/go-sqlite3 49 s.

// SQL fences data in PostgreSQL, or in SQLite 3.24 or newer. The zero value is ready to use.
// It needs a table with a row for each lock name; see [SQL.Schema]. Your other tables stay as
// they are. For MySQL and MariaDB, use [MySQL].
type SQL struct {
	Table      string // as in a statement: quote it if SQL demands that. Default: distlock_fence
	Generation uint32 // see the package documentation. Default: 0
}

// Schema returns the statement that creates the table, for your migrations:
//
//	CREATE TABLE IF NOT EXISTS distlock_fence (
//		name       TEXT   NOT NULL PRIMARY KEY,
//		generation BIGINT NOT NULL,
//		token      BIGINT NOT NULL
//	)
//
// If a publication of PostgreSQL will cover the table, create it on the subscribers first. A
// subscriber that lacks it stops replicating.
func (f SQL) Schema() string { return f.shared().Schema() }

// Do calls fn in a transaction that has claimed the data of the lock name with token. It commits
// the transaction if fn returns nil. If fn fails or panics, Do rolls back and passes that on. If a
// later holder has claimed the data, Do does not call fn, and the error matches ErrStale. If ctx
// ends before the commit, the error matches its cause, such as distlock.ErrLost.
//
// fn must use only tx for the data, and must not commit it.
//
// Do commits the claim before it begins the transaction. So earlier holders stay locked out even
// if fn fails, as with [sql.ErrNoRows], and a later Do may build on what fn has read.
//
// The transaction has the database's default isolation level. To choose another one, or to save
// the extra commit, use [SQL.Claim]. Its notes on waiting and on error 40001 apply to Do too.
func (f SQL) Do(ctx context.Context, db *sql.DB, name string, token distlock.Token, fn func(tx *sql.Tx) error) error {
	return do(ctx, f.shared(), db, name, token, fn)
}

// Claim claims the data of the lock name with token, as a part of tx. Call it before tx reads
// anything. If a later holder has claimed the data, the error matches ErrStale. After any
// error, tx is rolled back, so that nothing can be committed without a claim.
//
// Commit tx even if it only reads, and use what it has read only if the commit succeeds. A
// rollback takes the claim back, and so does one to a savepoint from before the call. An earlier
// holder can then change the data, and your next claim does not notice. [SQL.Do] is safe from this.
//
// Claim locks the row of name. So the next holder's Claim waits until tx ends, even if this
// process is paused meanwhile. Let PostgreSQL end such transactions: set
// idle_in_transaction_session_timeout.
//
// Any isolation level will do. With REPEATABLE READ and SERIALIZABLE, Claim can fail with
// PostgreSQL's error 40001. As always with these levels, repeat the transaction then.
func (f SQL) Claim(ctx context.Context, tx *sql.Tx, name string, token distlock.Token) error {
	return f.shared().Claim(ctx, adapt(tx), name, token)
}

func (f SQL) shared() sqlfence.Fence {
	return sqlfence.Fence{Dialect: sqlfence.Postgres, Table: f.Table, Generation: f.Generation, Stale: stale}
}
