// Package fencetest tests the fence of a store. All stores must pass the same tests.
package fencetest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/fence"
	"example.com/distlock/fence/internal/claim"
)

// A Store has one account, and a fence for it.
type Store interface {
	// Update claims name with c, reads the balance, calls change, and writes its result, all
	// in one transaction. If the transaction fails because of a concurrent one, Update
	// repeats it. If c is the zero Claim, Update claims nothing.
	Update(ctx context.Context, name string, c claim.Claim, change func(balance int) int) error

	// Prune deletes the records of the generations before the given one, as docs/using/fencing.md says.
	Prune(ctx context.Context, generation uint32) (deleted int, err error)
}

// A Locking store makes an Update wait until the earlier ones have ended. In other stores, the
// earlier ones fail.
type Locking interface {
	Store
	Waiting(ctx context.Context) (bool, error) // reports whether an Update waits
}

// Run tests the store that open returns. The locks can be those of any backend.
func Run(t *testing.T, locks *distlock.Client, open func(t *testing.T) Store) {
	t.Run("late write", func(t *testing.T) { lateWrite(t, locks, open) })
	t.Run("late commit", func(t *testing.T) { lateCommit(t, open(t)) })
	t.Run("concurrent holders", func(t *testing.T) { concurrent(t, open(t)) })
	t.Run("order", func(t *testing.T) { order(t, open(t)) })
	t.Run("names", func(t *testing.T) { names(t, open(t)) })
	t.Run("prune", func(t *testing.T) { prune(t, open(t)) })
	t.Run("invalid", func(t *testing.T) { invalid(t, open(t)) })
}

func token(n uint64) claim.Claim { return claim.Claim{Token: distlock.Token(n)} }

func add(n int) func(int) int { return func(balance int) int { return balance + n } }

// A holder reads the balance and is paused. Its lock is taken away, and the next holder writes.
// Then the first one goes on as if nothing had happened.
func lateWrite(t *testing.T, locks *distlock.Client, open func(*testing.T) Store) {
	for _, fenced := range []bool{false, true} {
		t.Run(fmt.Sprintf("fenced=%t", fenced), func(t *testing.T) {
			ctx, s := bounded(t), open(t)
			name := "account/" + rand.Text()
			update := func(l *distlock.Lock, change func(int) int) error {
				c := claim.Claim{}
				if fenced {
					c.Token = l.Token()
				}
				return s.Update(ctx, l.Name(), c, change)
			}
			must(t, s.Update(ctx, name, claim.Claim{}, add(100)))

			late, err := locks.Lock(ctx, name)
			must(t, err)
			defer func() { _ = late.Unlock() }() // it reports the loss
			read := 0
			must(t, update(late, func(balance int) int { read = balance; return balance }))
			must(t, locks.ForceUnlock(ctx, name, late.Token()))

			next, err := locks.Lock(ctx, name)
			must(t, err)
			defer func() { must(t, next.Unlock()) }()
			must(t, update(next, add(-30)))

			err = update(late, func(int) int { return read - 10 })
			balance := balance(t, s)
			if !fenced {
				if err != nil || balance != 90 {
					t.Errorf("without a fence, the late write returned %v and left %d, want the wrong balance 90", err, balance)
				}
				return
			}
			var stale *fence.StaleError
			if !errors.Is(err, fence.ErrStale) || !errors.As(err, &stale) {
				t.Fatalf("the late write returned %v, want ErrStale", err)
			}
			if stale.Name != name || stale.Token != late.Token() || stale.LatestToken != next.Token() {
				t.Errorf("got %+v, want lock %q and the tokens %v and %v", stale, name, late.Token(), next.Token())
			}
			if balance != 70 {
				t.Errorf("lost update: the balance is %d, want 70", balance)
			}
		})
	}
}

// A holder is paused between its claim and its commit. Meanwhile the next holder updates the
// account, or waits for the end of the first transaction.
func lateCommit(t *testing.T, s Store) {
	ctx := bounded(t)
	locking, waits := s.(Locking)
	var next chan error
	err := s.Update(ctx, "n", token(1), func(balance int) int {
		if next != nil {
			t.Error("claimed after the next holder")
			return balance
		}
		next = make(chan error, 1)
		go func() { next <- s.Update(ctx, "n", token(2), add(10)) }()
		for len(next) == 0 && ctx.Err() == nil {
			if waits {
				waiting, err := locking.Waiting(ctx)
				must(t, err)
				if waiting {
					break
				}
			}
			time.Sleep(time.Millisecond)
		}
		return balance + 1
	})
	must(t, <-next)
	want := 11
	if errors.Is(err, fence.ErrStale) { // the next holder did not wait
		err, want = nil, 10
	}
	must(t, err)
	if got := balance(t, s); got != want {
		t.Errorf("lost update: the balance is %d, want %d", got, want)
	}
}

// Without any lock, each update has a token of its own. Refused updates are repeated with a
// larger token, after a growing pause: otherwise the holders keep overtaking each other's claims.
func concurrent(t *testing.T, s Store) {
	const holders, updates = 8, 10
	ctx := bounded(t)
	var tokens atomic.Uint64
	var all sync.WaitGroup
	for range holders {
		all.Go(func() {
			for range updates {
				err := fence.ErrStale
				for refused := 0; errors.Is(err, fence.ErrStale); refused++ {
					time.Sleep(time.Duration(refused*refused) * time.Millisecond)
					err = s.Update(ctx, "n", token(tokens.Add(1)), add(1))
				}
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	if got := balance(t, s); got != holders*updates && !t.Failed() {
		t.Errorf("lost update: the balance is %d, want %d", got, holders*updates)
	}
}

func order(t *testing.T, s Store) {
	var latest claim.Claim
	for _, step := range []struct {
		generation uint32
		token      uint64
		stale      bool
	}{
		{0, 9, false},
		{0, 10, false}, // as text, 9 would be larger
		{0, 10, false}, // the same holder again
		{0, 9, true},
		{0, 1 << 53, false},
		{0, 1<<53 + 1, false}, // as a floating-point number, equal
		{0, 1 << 53, true},
		{0, math.MaxInt64 - 1, false},
		{0, math.MaxInt64, false},
		{0, math.MaxInt64 - 1, true},
		{1, 32, false},
		{0, math.MaxInt64, true},
		{1, 31, true},
		{1, 32, false}, // the refused claims have changed nothing
		{9, 5, false},
		{10, 5, false},
		{9, 6, true},
		{math.MaxUint32, 1, false},
	} {
		before, calls := balance(t, s), 0
		c := claim.Claim{Generation: step.generation, Token: distlock.Token(step.token)}
		err := s.Update(bounded(t), "n", c, func(balance int) int { calls++; return balance + 1 })
		if step.stale != errors.Is(err, fence.ErrStale) || !step.stale && err != nil {
			t.Errorf("claim %v: %v; want ErrStale: %t", c, err, step.stale)
		}
		if stale, ok := errors.AsType[*fence.StaleError](err); !ok {
			latest = c
		} else if got := (claim.Claim{Generation: stale.LatestGeneration, Token: stale.LatestToken}); got != latest {
			t.Errorf("claim %v: the error names %v as the latest claim, want %v", c, got, latest)
		}
		want := 1 // without concurrent transactions, none is repeated
		if step.stale {
			want = 0
		}
		if changed := balance(t, s) - before; changed != want || calls != want {
			t.Errorf("claim %v: %d transactions changed the balance by %d, want %d", c, calls, changed, want)
		}
	}
	must(t, s.Update(bounded(t), "other", token(1), add(1))) // another lock
}

// Names that a store could confuse are different locks. The tokens fall, so a shared record would
// refuse the second name.
func names(t *testing.T, s Store) {
	long := strings.Repeat("x", claim.MaxName-1)
	all := []string{
		"e", "E", "é", "e\u0301", "e ", " ", "1", "01", "😀", "😁", "?", "%d", `'"\`, "$1",
		"e\x00", "e\x00\x00", "e\x00f", "\x00", "6500", "6500" + strings.Repeat(".", claim.MaxName-4),
		long + "a", long + "b", long + "\x00", strings.Repeat("😀", claim.MaxName/4),
	}
	for i, name := range all {
		n := uint64(100 - 2*i)
		if err := s.Update(bounded(t), name, token(n), add(1)); err != nil {
			t.Errorf("name %d, %.20q: %.300v", i, name, err)
		}
		if err := s.Update(bounded(t), name, token(n-1), add(1)); !errors.Is(err, fence.ErrStale) {
			t.Errorf("name %d, %.20q: the late write returned %.300v, want ErrStale", i, name, err)
		}
	}
}

func invalid(t *testing.T, s Store) {
	for _, bad := range []struct {
		name  string
		token uint64
		want  string
	}{
		{"", 1, "Name"},
		{"\xff", 1, "Name"},
		{strings.Repeat("x", 513), 1, "Name"},
		{strings.Repeat("x", 1<<20), 1, "1048576 bytes"},
		{"n", 0, "Token"},
		{"n", 1 << 63, "Token"},
	} {
		c := token(bad.token)
		c.Generation = 1 // so that it is not the zero Claim
		err := s.Update(bounded(t), bad.name, c, add(1))
		if !errors.Is(err, distlock.ErrInvalid) || !strings.Contains(err.Error(), bad.want) || len(err.Error()) > 200 {
			t.Errorf("name %.10q, token %d: %.300v, want a short ErrInvalid that names %s", bad.name, bad.token, err, bad.want)
		}
	}
	if got := balance(t, s); got != 0 {
		t.Errorf("invalid claims changed the balance to %d", got)
	}
}

// bounded returns a context that ends the loops of a Store that refuses everything.
func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func balance(t *testing.T, s Store) int {
	t.Helper()
	n := 0
	must(t, s.Update(bounded(t), "", claim.Claim{}, func(balance int) int { n = balance; return balance }))
	return n
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
