package migrating

import (
	"context"
	"errors"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
)

func TestOnceAcrossVersions(t *testing.T) {
	t.Parallel()
	next, old := open(t, etcdURL(t)), open(t, redisURL(t))
	once := func(t *testing.T, letter rune, name string, job Job) (bool, error) {
		switch letter {
		case 'A':
			return distlock.Once(patient(t), old, name, time.Hour, job)
		case 'B':
			return onceOnBoth(patient(t), next, old, name, time.Hour, job)
		default:
			return distlock.Once(patient(t), next, name, time.Hour, job)
		}
	}
	succeed := func(context.Context, *distlock.Lock) error { return nil }

	// The key says which versions ask for a name, in turn. The value says which of them run the job.
	for callers, want := range map[string]string{
		"ABC": "A",  // B copies the old mark
		"BAC": "B",  // B writes both marks
		"AC":  "AC", // so B must outlast the marks of A
		"CBA": "CA", // and, in a rollback, those of C, which it does not copy
	} {
		t.Run(callers, func(t *testing.T) {
			name, got := testbed.Name(t), ""
			for _, letter := range callers {
				ran, err := once(t, letter, name, succeed)
				must(t, err)
				if ran {
					got += string(letter)
				}
			}
			if got != want {
				t.Errorf("the job ran in %q, want %q", got, want)
			}
		})
	}

	t.Run("a failure leaves no mark", func(t *testing.T) {
		name, failure := testbed.Name(t), errors.New("failure")
		_, err := once(t, 'B', name, func(context.Context, *distlock.Lock) error { return failure })
		wantError(t, err, failure)
		if ran, err := once(t, 'B', name, succeed); !ran || err != nil {
			t.Errorf("got %v, %v, want another run", ran, err)
		}
	})
}

func TestNestedTryDo(t *testing.T) {
	t.Parallel()
	next, old, name := open(t, etcdURL(t)), open(t, redisURL(t)), testbed.Name(t)
	try := func() (ran bool) {
		_, err := distlock.TryDo(t.Context(), next, name, func(ctx context.Context, _ *distlock.Lock) (err error) {
			ran, err = distlock.TryDo(ctx, old, name, func(context.Context, *distlock.Lock) error { return nil })
			return err
		})
		must(t, err)
		return ran
	}
	for letter, url := range map[string]string{"A": redisURL(t), "C": etcdURL(t)} {
		must(t, only(open(t, url), name)(patient(t), func(context.Context) error {
			if try() {
				t.Errorf("two holders at once: B and %s", letter)
			}
			return nil
		}))
	}
	if !try() {
		t.Error("B has skipped the work although both locks were free")
	}
}

func TestDoInsideLead(t *testing.T) {
	t.Parallel()
	name := testbed.Name(t)
	next, old := open(t, etcdURL(t)), open(t, redisURL(t))
	terms := make(chan *distlock.Lock) // the old lock of each term of B
	nextTerm := func() *distlock.Lock {
		select {
		case lock := <-terms:
			return lock
		case <-time.After(patience):
			t.Fatal("B has not become the leader")
			return nil
		}
	}
	a, err := open(t, redisURL(t)).Lock(patient(t), name)
	must(t, err)

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	result := make(chan error, 1)
	go func() {
		result <- distlock.Lead(ctx, next, name, func(ctx context.Context, _ *distlock.Lock) error {
			return distlock.Do(ctx, old, name, func(ctx context.Context, lock *distlock.Lock) error {
				select {
				case terms <- lock:
				case <-ctx.Done():
				}
				return ended(ctx)
			})
		})
	}()
	eventually(t, "B waits for the old lock", func() bool {
		info, _ := old.Inspect(ctx, name)
		return info.Waiters == 1
	})
	if info, err := next.Inspect(ctx, name); !info.Held {
		t.Errorf("got %+v, %v, want B as the holder of the new lock while A leads", info, err)
	}
	must(t, a.Unlock())

	must(t, old.ForceUnlock(ctx, name, nextTerm().Token()))
	nextTerm() // B has stepped down, and was elected again

	stop()
	must(t, <-result)
	must(t, withBoth(patient(t), next, name, only(old, name), nothing))
}
