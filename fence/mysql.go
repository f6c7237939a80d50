package fence

import (
	"context"
	"database/sql"

	"example.com/distlock"
	"example.com/distlock/fence/internal/sqlfence"
)

// MySQL is a separate type, and not a case of SQL, since Schema has no connection to ask for the dialect.

// MySQL fences data in MySQL 5.7 or newer, or in MariaDB. The zero value is ready to use. It needs
// a table with a row for each lock name; see [MySQL.Schema]. Your other tables stay as they are.
// The driver and the server need no special settings, but all writes must go through one primary.
//
// A claim takes three statements, or eight if sql_mode hides the table's engine, as ANSI does. Do takes
// twelve besides yours. The tests have passed on MariaDB 10.11 and 11.8, and on MySQL 9.7. MySQL 5.7 and 8
// are not tested.
type MySQL struct {
	Table      string // as in a statement: quote it if SQL demands that. Default: distlock_fence
	Generation uint32 // see the package documentation. Default: 0
}

// Schema returns the statement that creates the table, for your migrations:
//
//	CREATE TABLE IF NOT EXISTS distlock_fence (
//		name       VARBINARY(512) NOT NULL PRIMARY KEY,
//		generation BIGINT         NOT NULL,
//		token      BIGINT         NOT NULL
//	) ENGINE=InnoDB
//
// Keep the engine: the fence needs its row locks. Claims fail if the table has another one.
func (f MySQL) Schema() string { return f.shared().Schema() }

// Do calls fn in a transaction that has claimed the data of the lock name with token, as [SQL.Do]
// does. If a claim runs into a deadlock, Do repeats it. It calls fn at most once.
//
// fn must stop at the first error of a statement, and must not run statements that commit
// implicitly, such as CREATE TABLE. See [MySQL.Claim] for the reason. If the transaction has ended
// during fn, Do fails, but it cannot undo what the server has committed since.
func (f MySQL) Do(ctx context.Context, db *sql.DB, name string, token distlock.Token, fn func(tx *sql.Tx) error) error {
	return do(ctx, f.shared(), db, name, token, fn)
}

// Claim claims the data of the lock name with token, as a part of tx. If a later holder has claimed
// the data, the error matches ErrStale. After any error, tx is rolled back. As with [SQL.Claim],
// commit tx even if it only reads.
//
// Make all claims of tx before it reads or writes. With REPEATABLE READ, the default, the first read
// takes a snapshot, and later reads miss what an earlier holder has committed since.
//
// The claim ends with the transaction. The server ends it at a deadlock, and at a statement that
// commits implicitly. It then runs further statements of tx without a claim. So roll back after
// any error.
//
// Claim locks the row of name. So the next holder's Claim waits until tx ends, even if this
// process is paused meanwhile. Let the server end such transactions: set idle_transaction_timeout
// on MariaDB, or wait_timeout on MySQL.
//
// Any isolation level will do. Claim can fail with error 1205 if it has waited for
// innodb_lock_wait_timeout, with 1213 at a deadlock, or with MariaDB's error 1020. Repeat the
// transaction then.
func (f MySQL) Claim(ctx context.Context, tx *sql.Tx, name string, token distlock.Token) error {
	return f.shared().Claim(ctx, adapt(tx), name, token)
}

func (f MySQL) shared() sqlfence.Fence {
	return sqlfence.Fence{Dialect: sqlfence.MySQL, Table: f.Table, Generation: f.Generation, Stale: stale}
}
