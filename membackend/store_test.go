package membackend_test

import (
	"crypto/rand"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/membackend"
)

func TestNewNeedsAStore(t *testing.T) {
	if _, err := membackend.New(nil); !errors.Is(err, distlock.ErrInvalid) {
		t.Errorf("New(nil): %v, want ErrInvalid", err)
	}
	if _, err := membackend.New(new(membackend.Store)); !errors.Is(err, distlock.ErrInvalid) {
		t.Errorf("New with the zero Store: %v, want ErrInvalid", err)
	}
}

func TestSetError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := membackend.NewStore()
		client, err := membackend.New(store, distlock.WithTTL(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		lock, err := client.Lock(t.Context(), "report")
		if err != nil {
			t.Fatal(err)
		}

		outage := errors.New("connection refused")
		store.SetError(errors.New("replaced by the next one"))
		store.SetError(outage)
		if _, err := client.TryLock(t.Context(), "other"); !errors.Is(err, outage) {
			t.Errorf("TryLock in an outage: %v, want %v", err, outage)
		}
		start := time.Now()
		<-lock.Lost()
		if err := lock.Err(); !errors.Is(err, distlock.ErrLost) || time.Since(start) > time.Minute {
			t.Errorf("after %v: %v, want ErrLost within the TTL", time.Since(start), err)
		}

		store.SetError(nil)
		lock, err = client.Lock(t.Context(), "report")
		if err != nil {
			t.Fatal(err)
		}
		if err := lock.Unlock(); err != nil {
			t.Error(err)
		}
	})
}

// The store of a URL outlives a test. A call into the Client of a bubble that has ended would crash the program.
func TestLockOfClosedClientEndsInAnotherBubble(t *testing.T) {
	url := "memory://" + rand.Text()
	for range 2 {
		synctest.Test(t, func(t *testing.T) {
			c, err := distlock.Open(t.Context(), url)
			expect.NoError(t, err)
			defer c.Close()
			if info, _ := c.Inspect(t.Context(), "n"); info.Held {
				expect.NoError(t, c.ForceUnlock(t.Context(), "n", info.Token))
			}
			lock, err := c.TryLock(t.Context(), "n", distlock.WithFixedLease(time.Minute))
			expect.NoError(t, err)
			expect.NoError(t, lock.Detach())
		})
	}
}
