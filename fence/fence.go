// Package fence makes the late write of a former lock holder harmless.
//
// A process that was paused can go on writing after it has lost its lock. Only the store
// that it writes to can refuse this. So claim your data with the token of your lock at the
// start of each transaction that reads or writes them:
//
//	var ledger fence.SQL
//	...
//	err := ledger.Do(ctx, db, lock.Name(), lock.Token(), func(tx *sql.Tx) error {
//		// Read and write here.
//	})
//
// The claim fails with [ErrStale] if a later holder has claimed the data, and your transaction
// can commit only while the claim stands. So you can read in one transaction and write in
// another: if both claims succeed, what you have read is still current. With [SQL.Claim], this
// is true only if the transaction that reads has committed.
//
// [SQL] is for PostgreSQL and SQLite, [MySQL] for MySQL and MariaDB, and [Guard] for data in
// memory. Package pgxfence is for pgx without database/sql, and packages redisfence and etcdfence
// are for Redis and etcd. The locks can come from any backend. If each lock protects one row, as
// with a lock for each order, keep the claim in that row instead; see docs/using/fencing.md.
//
// # Generations
//
// Tokens of different backends cannot be compared, and tokens can start again when a lock
// server is restored from a backup. If you change the backend or restore its server, deploy
// your program with a larger Generation. Its claims are then later than all claims of smaller
// generations, whatever their tokens are. To change the backend in a rolling deploy, use a second
// fence instead; see docs/using/migrating.md.
//
// # Pruning
//
// A fence keeps a record for each lock name, and never deletes one: without it, a former holder
// could write again. Once all processes with a smaller Generation have ended for good, you can
// delete the records of their generations. docs/using/fencing.md has the statements.
package fence

import (
	"errors"
	"fmt"

	"example.com/distlock"
)

// ErrStale means that a later holder of the lock has claimed the data. Stop the work: its
// lock is lost. The error is a [*StaleError]. Log it: if new holders get it too, the tokens have
// started again, and the fence needs a larger Generation. The holders of a shared lock get it from each other.
var ErrStale = errors.New("fence: a later holder has claimed the data")

// StaleError says which claim was refused, and which later one stands. It matches ErrStale.
type StaleError struct {
	Name       string // of the lock
	Token      distlock.Token
	Generation uint32

	LatestToken      distlock.Token
	LatestGeneration uint32
}

func (e *StaleError) Error() string {
	if e.Generation != e.LatestGeneration { // no advice: a process of the old generation must stay refused
		return fmt.Sprintf("%v: lock %q, our token %v of generation %d, latest token %v of generation %d",
			ErrStale, e.Name, e.Token, e.Generation, e.LatestToken, e.LatestGeneration)
	}
	return fmt.Sprintf("%v: lock %q, our token %v, latest token %v; "+
		"if new holders are refused too, as after a change of backend or a restore, raise the fence's generation",
		ErrStale, e.Name, e.Token, e.LatestToken)
}

// Is reports whether target is ErrStale.
func (e *StaleError) Is(target error) bool { return target == ErrStale }
