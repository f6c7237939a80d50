package driver_test

import (
	"context"
	"database/sql"
	"errors"
	"log"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
)

// This complete backend keeps locks in an SQLite table. It passes the conformance suite.
func Example() {
	db, err := sql.Open("sqlite", "file:locks.db?_pragma=busy_timeout(1000)&_pragma=journal_mode(WAL)")
	if err != nil {
		log.Fatal(err)
	}
	client, err := newClient(db)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
}

// A lock is held while its row exists and has not expired. Times are in seconds, by the
// database's clock. AUTOINCREMENT never reuses the number of a deleted row, and SQLite has
// only one writer at a time, so numbers increase from owner to owner.
const (
	prepare = `
		CREATE TABLE IF NOT EXISTS distlock (
			number   INTEGER PRIMARY KEY AUTOINCREMENT,
			name     TEXT NOT NULL UNIQUE,
			owner    TEXT NOT NULL,
			expires  REAL NOT NULL,
			metadata TEXT NOT NULL
		);
		DELETE FROM distlock WHERE expires <= unixepoch('subsec')`
	acquire = `
		REPLACE INTO distlock (name, owner, expires, metadata)
		SELECT ?1, ?2, unixepoch('subsec') + ?3, ?4
		WHERE NOT EXISTS (
			SELECT * FROM distlock
			WHERE name = ?1 AND owner <> ?2 AND expires > unixepoch('subsec')
		)`
	remaining = `SELECT max(0, expires - unixepoch('subsec')) FROM distlock WHERE name = ?1`
	renew     = `
		UPDATE distlock SET expires = unixepoch('subsec') + ?3
		WHERE name = ?1 AND owner = ?2 AND expires > unixepoch('subsec')`
	release = `DELETE FROM distlock WHERE name = ?1 AND owner = ?2`
)

func newClient(db *sql.DB, opts ...distlock.Option) (*distlock.Client, error) {
	return distlock.New(&sqlDriver{db}, opts...)
}

type sqlDriver struct{ db *sql.DB }

func (d *sqlDriver) Capabilities() driver.Capabilities {
	return driver.Capabilities{
		Backend:    "sqlite",
		Fencing:    true,
		LockTTL:    true,
		MinTTL:     100 * time.Millisecond,
		MaxTTL:     10 * 365 * 24 * time.Hour,
		TTLQuantum: time.Millisecond,
	}
}

// Check creates the table and deletes expired rows left behind by crashed holders.
func (d *sqlDriver) Check(ctx context.Context) error {
	_, err := d.db.ExecContext(ctx, prepare)
	return err
}

func (d *sqlDriver) NewLock(r driver.Request) driver.Lock {
	return &lock{db: d.db, Request: r}
}

func (d *sqlDriver) Close(context.Context) error { return nil }

type lock struct {
	db *sql.DB
	driver.Request
	released bool // an earlier Release has deleted the row, or has failed and may have deleted it
}

func (l *lock) Acquire(ctx context.Context) (uint64, error) {
	res, err := l.db.ExecContext(ctx, acquire, l.Name, l.Owner, l.seconds(), l.Metadata)
	if err != nil {
		return 0, err
	}
	if n, err := res.RowsAffected(); err != nil {
		return 0, err
	} else if n == 0 {
		var seconds float64 // stays 0, which means unknown, if the row has just been deleted
		_ = l.db.QueryRowContext(ctx, remaining, l.Name).Scan(&seconds)
		return 0, &driver.HeldError{Remaining: time.Duration(seconds * float64(time.Second))}
	}
	number, err := res.LastInsertId()
	return uint64(number), err
}

func (l *lock) Renew(ctx context.Context) error {
	return l.change(ctx, renew, l.Name, l.Owner, l.seconds())
}

func (l *lock) Release(ctx context.Context) error {
	err := l.change(ctx, release, l.Name, l.Owner)
	if errors.Is(err, driver.ErrNotHeld) {
		if l.released {
			return nil
		}
		return err
	}
	l.released = true
	return err
}

// change executes a statement that changes the owner's row. It returns ErrNotHeld if
// there is no such row.
func (l *lock) change(ctx context.Context, statement string, args ...any) error {
	res, err := l.db.ExecContext(ctx, statement, args...)
	if err != nil {
		return err
	}
	if n, err := res.RowsAffected(); err != nil || n > 0 {
		return err
	}
	return driver.ErrNotHeld
}

// seconds returns the TTL plus a millisecond, since the database's clock is only precise
// to the millisecond.
func (l *lock) seconds() float64 {
	return (l.TTL + time.Millisecond).Seconds()
}
