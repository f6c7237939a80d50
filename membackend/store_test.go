package membackend_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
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
