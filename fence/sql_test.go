package fence_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"example.com/distlock"
	"example.com/distlock/fence"
	"example.com/distlock/fence/internal/fencetest"
	"example.com/distlock/fence/pgxfence"
)

// testSQL runs the tests that each SQL fence must pass, with any settings.
func testSQL(t *testing.T, s *store) {
	fencetest.Run(t, locks(t), func(t *testing.T) fencetest.Store { return s.reset(t) })
	run := func(name string, test func(*testing.T, *store)) {
		t.Run(name, func(t *testing.T) { test(t, s.reset(t)) })
	}
	run("no commit without a claim", noCommit)
	run("Do keeps the claim", doKeepsClaim)
	run("Do rolls back", doRollsBack)
	run("refused Do locks nothing", refusedDo)
	run("Do says why it failed", doSaysWhy)
	run("another table", anotherTable)
	if s.waiters != nil {
		run("Do claims again", doClaimsAgain)
		run("old snapshot", oldSnapshot)
		run("read after a wait", readAfterWait)
		run("first claim rolled back", firstClaimRolledBack)
	}
}

// noCommit ignores the errors of Claim.
func noCommit(t *testing.T, s *store) {
	ctx := t.Context()
	must(t, s.claim(t, "n", 2))
	ended := func(err error) bool { return errors.Is(err, sql.ErrTxDone) || errors.Is(err, pgx.ErrTxClosed) }
	for _, n := range []distlock.Token{0, 1} {
		tx := s.begin(t)
		if err := tx.Claim(ctx, "", "n", token(n)); err == nil {
			t.Fatalf("token %v was accepted", n)
		}
		if err := tx.Exec(ctx, writeBalance(1)); !ended(err) {
			t.Errorf("write after a failed claim: %v, want the error of an ended transaction", err)
		}
		if err := tx.Commit(ctx); !ended(err) {
			t.Errorf("commit after a failed claim: %v, want the error of an ended transaction", err)
		}
	}
}

// Two holders read the balance, and write it in a later transaction. A function that fails has
// read something too: sql.ErrNoRows tells its caller that a row is missing.
func doKeepsClaim(t *testing.T, s *store) {
	ctx := t.Context()
	for _, result := range []error{nil, sql.ErrNoRows} {
		s.reset(t)
		read := func(n distlock.Token) (balance int) {
			err := s.Do(ctx, "", "n", token(n), func(tx transaction) (err error) {
				balance, err = tx.Int(ctx, readBalance)
				must(t, err)
				return result
			})
			if err != result {
				t.Fatalf("Do returned %v, want %v", err, result)
			}
			return balance
		}
		write := func(n distlock.Token, balance int) error {
			return s.Do(ctx, "", "n", token(n), func(tx transaction) error { return tx.Exec(ctx, writeBalance(balance)) })
		}
		late, next := read(32), read(64)
		if err := write(32, late+1); err == nil {
			t.Errorf("lost update: a late write follows the next holder's read, which returned %v", result)
		} else if !errors.Is(err, fence.ErrStale) {
			t.Fatal(err)
		}
		must(t, write(64, next+10))
		if got := s.balance(t); got != 10 {
			t.Errorf("the balance is %d, want 10", got)
		}
	}
}

// The claim that Do has committed locks nothing, so its transaction needs another one.
func doClaimsAgain(t *testing.T, s *store) {
	next := make(chan error, 1)
	must(t, s.Do(t.Context(), "", "n", token(1), func(transaction) error {
		go func() { next <- s.Update(t.Context(), "n", token(2), func(int) int { return 1 }) }()
		s.awaitWaiters(t, 1)
		return nil
	}))
	must(t, <-next)
}

func doRollsBack(t *testing.T, s *store) {
	for how, end := range map[string]func() error{
		"an error": func() error { return fencetest.ErrInjected },
		"a panic":  func() error { panic(fencetest.ErrInjected) },
	} {
		func() {
			defer func() { recover() }()
			s.Do(t.Context(), "", "n", token(1), func(tx transaction) error {
				must(t, tx.Exec(t.Context(), writeBalance(1)))
				return end()
			})
		}()
		if balance, inUse := s.balance(t), s.InUse(); balance != 0 || inUse != 0 {
			t.Fatalf("after %s, the balance is %d and %d connections are in use, want 0 and 0", how, balance, inUse)
		}
	}
}

// With autocommit=0, a claim outside a transaction would leave the row locked by an idle connection.
func refusedDo(t *testing.T, s *store) {
	must(t, s.claim(t, "n", 2))
	if err := s.claim(t, "n", 1); !errors.Is(err, fence.ErrStale) {
		t.Fatalf("got %v, want ErrStale", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 40*time.Second)
	defer cancel()
	if _, err := s.admin.ExecContext(ctx, "UPDATE distlock_fence SET token = 3"); err != nil {
		t.Errorf("the row is still locked: %v", err)
	}
}

func doSaysWhy(t *testing.T, s *store) {
	ctx, lose := context.WithCancelCause(t.Context())
	err := s.Do(ctx, "", "n", token(1), func(tx transaction) error {
		defer lose(distlock.ErrLost)
		return tx.Exec(ctx, writeBalance(1))
	})
	if !errors.Is(err, distlock.ErrLost) || !errors.Is(err, context.Canceled) || s.balance(t) != 0 {
		t.Errorf("after the loss of the lock: %v and the balance %d, want ErrLost, context.Canceled and 0", err, s.balance(t))
	}
	if err := s.Do(t.Context(), "", "n", token(1), nil); !errors.Is(err, distlock.ErrInvalid) {
		t.Errorf("without fn: %v, want ErrInvalid", err)
	}
}

func TestDoWithoutDB(t *testing.T) {
	for what, err := range map[string]error{
		"SQL":      fence.SQL{}.Do(t.Context(), nil, "n", 1, func(*sql.Tx) error { return nil }),
		"MySQL":    fence.MySQL{}.Do(t.Context(), nil, "n", 1, func(*sql.Tx) error { return nil }),
		"pgxfence": pgxfence.Fence{}.Do(t.Context(), nil, "n", 1, func(pgx.Tx) error { return nil }),
	} {
		if !errors.Is(err, distlock.ErrInvalid) {
			t.Errorf("%s: %v, want ErrInvalid", what, err)
		}
	}
}

func anotherTable(t *testing.T, s *store) {
	s.exec(t, s.Schema("other"))
	must(t, s.claim(t, "n", 9))
	must(t, s.Do(t.Context(), "other", "n", token(2), nothing))
	if err := s.begin(t).Claim(t.Context(), "other", "n", token(1)); !errors.Is(err, fence.ErrStale) {
		t.Errorf("got %v, want ErrStale", err)
	}
}

// A transaction has a snapshot in which its claim still stands.
func oldSnapshot(t *testing.T, s *store) {
	ctx := t.Context()
	must(t, s.claim(t, "n", 1))
	tx := s.begin(t)
	_, err := tx.Int(ctx, readBalance)
	must(t, err)
	must(t, s.claim(t, "n", 2))
	if err := tx.Claim(ctx, "", "n", token(1)); !errors.Is(err, fence.ErrStale) && !isConflict(err) {
		t.Errorf("got %v, want ErrStale or a conflict", err)
	}
}

// A transaction claims two names, and waits for an earlier holder of the second. It must then see
// what that holder has written. So neither claim may take a snapshot.
func readAfterWait(t *testing.T, s *store) {
	ctx := t.Context()
	must(t, s.claim(t, "a", 2))
	must(t, s.claim(t, "b", 1)) // as Do does; so the next claim does not change the row
	earlier := s.begin(t)
	must(t, earlier.Claim(ctx, "", "b", token(1)))

	tx := s.begin(t)
	must(t, tx.Claim(ctx, "", "a", token(2)))
	claimed := make(chan error, 1)
	go func() { claimed <- tx.Claim(ctx, "", "b", token(2)) }()
	s.awaitWaiters(t, 1)
	must(t, earlier.Exec(ctx, writeBalance(100)))
	must(t, earlier.Commit(ctx))
	if err := <-claimed; isConflict(err) {
		return
	} else if err != nil {
		t.Fatal(err)
	}
	if balance, err := tx.Int(ctx, readBalance); balance != 100 && !isConflict(err) {
		t.Errorf("read %d, %v after the claim, want 100", balance, err)
	}
}

// Two claims wait for the transaction that inserts the row, and it rolls back. In InnoDB, both then
// hold a lock on the gap, and each needs the other's to insert: a deadlock.
func firstClaimRolledBack(t *testing.T, s *store) {
	first := s.begin(t)
	must(t, first.Claim(t.Context(), "", "new", token(1)))
	results := make(chan error, 2)
	for range 2 {
		go func() { results <- s.claim(t, "new", 2) }()
	}
	s.awaitWaiters(t, 2)
	must(t, first.Rollback(t.Context()))
	for range 2 {
		if err := <-results; err != nil && (!isConflict(err) || isDeadlock(err)) {
			t.Error(err)
		}
	}
}
