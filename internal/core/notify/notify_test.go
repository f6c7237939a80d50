package notify

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/clock"
	"example.com/distlock/internal/core/task"
)

type notifier struct {
	driver.Driver
	released, stopped chan struct{}
}

func (n notifier) Subscribe(context.Context, string) (<-chan struct{}, func(), error) {
	return n.released, func() { close(n.stopped) }, nil
}

func TestSharersUseOneSubscription(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, c := notifier{released: make(chan struct{}, 1), stopped: make(chan struct{})}, clock.New()
		s := &Set{Clock: c, Tasks: task.NewGroup(c, n), Notifier: n}
		waiters := make([]Waiter, 3)
		for i := range waiters {
			waiters[i] = s.Waiter("x")
			waiters[i].Asking()
			waiters[i].AfterRefusal(t.Context(), driver.ErrHeld) // returns when the subscription has begun
			waiters[i].Asking()
		}

		start := time.Now()
		n.released <- struct{}{}
		var wg sync.WaitGroup
		for i := range waiters {
			wg.Go(func() { waiters[i].AfterRefusal(t.Context(), driver.ErrHeld) })
		}
		if wg.Wait(); time.Since(start) > 0 {
			t.Errorf("a waiter has slept for %v after the notification", time.Since(start))
		}

		for i := range waiters {
			waiters[i].Leave()
			select {
			case <-n.stopped:
				if i < len(waiters)-1 {
					t.Fatal("the subscription has ended while it had users")
				}
				return
			case <-time.After(2 * keepSubscription):
			}
		}
		t.Error("the subscription has outlived its users")
	})
}

// On Redlock, an attempt that fails releases its nodes, and so can notify its own waiter.
func TestNotificationsDoNotMakeFailingWaiterSpin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, c := notifier{released: make(chan struct{}, 1), stopped: make(chan struct{})}, clock.New()
		w := (&Set{Clock: c, Tasks: task.NewGroup(c, n), Notifier: n}).Waiter("x")
		w.AfterRefusal(t.Context(), driver.ErrHeld) // subscribes
		start := time.Now()
		for range maxFastRetries + 10 {
			w.Asking()
			n.released <- struct{}{}
			w.AfterFailure(t.Context())
		}
		if took := time.Since(start); took != time.Second {
			t.Errorf("ten requests after the fast retries took %v, want a second", took)
		}
		w.Leave()
		<-n.stopped
	})
}

func TestFailingWaiterPollsAtTheRegularPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, c := notifier{released: make(chan struct{}, 1), stopped: make(chan struct{})}, clock.New()
		w := (&Set{Clock: c, Tasks: task.NewGroup(c, n), Notifier: n}).Waiter("x")
		w.AfterRefusal(t.Context(), driver.ErrHeld) // subscribes
		for i := range maxFastRetries + 100 {
			start := time.Now()
			w.Asking()
			w.AfterFailure(t.Context())
			if took := time.Since(start); i >= maxFastRetries && (took < notifiedPause || took > notifiedPause*5/4) {
				t.Errorf("pause %d took %v, want 1 to 1.25 s", i, took)
			}
		}
		w.Leave()
		<-n.stopped
	})
}
