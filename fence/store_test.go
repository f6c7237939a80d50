package fence_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/fence/internal/claim"
	"example.com/distlock/fence/internal/fencetest"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/redisbackend"
)

func TestMain(m *testing.M) { testbed.Main(m) }

// A store is a fencetest.Locking in a SQL database that no other test uses.
type store struct {
	client
	admin *sql.DB // has default settings

	// waiters counts the transactions that wait for a row. It is nil for SQLite, which locks the
	// whole database and does not tell.
	waiters func(ctx context.Context) (int, error)
}

// create creates the tables.
func (s *store) create(t *testing.T) *store {
	s.exec(t, s.Schema(""), "CREATE TABLE account (balance BIGINT NOT NULL)", "INSERT INTO account VALUES (0)")
	return s
}

// reset undoes the changes of the last test.
func (s *store) reset(t *testing.T) *store {
	s.exec(t, "DELETE FROM distlock_fence", "UPDATE account SET balance = 0")
	return s
}

func (s *store) exec(t *testing.T, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		_, err := s.admin.ExecContext(t.Context(), statement)
		must(t, err)
	}
}

func (s *store) Update(ctx context.Context, name string, c claim.Claim, change func(int) int) error {
	for {
		if err := s.try(ctx, name, c, change); !isConflict(err) {
			return err
		}
	}
}

func (s *store) try(ctx context.Context, name string, c claim.Claim, change func(int) int) error {
	tx, err := s.Begin(ctx)
	if err != nil {
		return err
	}
	defer tx.Rollback(ctx)
	if c != (claim.Claim{}) {
		if err := tx.Claim(ctx, "", name, c); err != nil {
			return err
		}
	}
	balance, err := tx.Int(ctx, readBalance)
	if err != nil {
		return err
	}
	if err := tx.Exec(ctx, writeBalance(change(balance))); err != nil {
		return err
	}
	return tx.Commit(ctx)
}

// isConflict reports whether err is one of those after which the docs say to repeat a transaction.
func isConflict(err error) bool {
	if my, ok := errors.AsType[*mysql.MySQLError](err); ok {
		return my.Number == 1213 || my.Number == 1020
	}
	var postgres interface{ SQLState() string }
	return errors.As(err, &postgres) && postgres.SQLState() == "40001"
}

func isDeadlock(err error) bool { return errors.Is(err, &mysql.MySQLError{Number: 1213}) }

func (s *store) Prune(ctx context.Context, generation uint32) (int, error) {
	result, err := s.admin.ExecContext(ctx, strings.Replace(fencetest.Recipe("sql"), "< 1", fmt.Sprint("< ", generation), 1))
	if err != nil {
		return 0, err
	}
	rows, err := result.RowsAffected()
	return int(rows), err
}

// Waiting returns true for SQLite. If the other Update has not begun yet, it finds the result of
// this one.
func (s *store) Waiting(ctx context.Context) (bool, error) {
	if s.waiters == nil {
		return true, nil
	}
	n, err := s.waiters(ctx)
	return n > 0, err
}

// awaitWaiters returns once n transactions wait for a row.
func (s *store) awaitWaiters(t *testing.T, n int) {
	t.Helper()
	for end := time.Now().Add(30 * time.Second); ; time.Sleep(2 * time.Millisecond) {
		got, err := s.waiters(t.Context())
		must(t, err)
		if got == n {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%d transactions wait, want %d", got, n)
		}
	}
}

// begin returns a transaction that ends with the test at the latest.
func (s *store) begin(t *testing.T) transaction {
	t.Helper()
	tx, err := s.Begin(t.Context())
	must(t, err)
	t.Cleanup(func() { tx.Rollback(t.Context()) })
	return tx
}

// claim commits a claim of generation 0.
func (s *store) claim(t *testing.T, name string, n distlock.Token) error {
	return s.Do(t.Context(), "", name, token(n), nothing)
}

func (s *store) balance(t *testing.T) (balance int) {
	t.Helper()
	must(t, s.admin.QueryRowContext(t.Context(), readBalance).Scan(&balance))
	return balance
}

const readBalance = "SELECT balance FROM account"

func writeBalance(n int) string { return fmt.Sprint("UPDATE account SET balance = ", n) }

func token(n distlock.Token) claim.Claim { return claim.Claim{Token: n} }

func nothing(transaction) error { return nil }

func open(t *testing.T, driver, source string) *sql.DB {
	db, err := sql.Open(driver, source)
	must(t, err)
	return manage(t, db)
}

func manage(t *testing.T, db *sql.DB) *sql.DB {
	db.SetMaxIdleConns(10) // a new connection costs PostgreSQL a process
	t.Cleanup(func() { db.Close() })
	return db
}

// locks returns a client for locks in Redis.
func locks(t *testing.T) *distlock.Client {
	server := redis.NewClient(&redis.Options{Addr: testbed.Redis(t).Addr()})
	client, err := redisbackend.New(server, nil)
	must(t, err)
	t.Cleanup(func() { client.Close(); server.Close() })
	return client
}

// sideBySide runs subtests at once. They mostly wait, and t.Parallel would run only one per core.
func sideBySide(t *testing.T, tests map[string]func(*testing.T)) {
	var all sync.WaitGroup
	for name, test := range tests {
		all.Go(func() { t.Run(name, test) })
	}
	all.Wait()
}

// wantError checks that err has the text.
func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

var must = expect.NoError
