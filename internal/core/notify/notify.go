// Package notify decides when a waiter asks again after a refusal or a failed request. It owns these pauses,
// and the subscriptions that end one when the lock is released. It calls only the driver's Notifier, and Warn.
package notify

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/clock"
	"example.com/distlock/internal/core/task"
)

const (
	// notifiedPause is the shortest regular pause between polls of a waiter that is
	// notified of releases. Such a waiter still polls, because a notification may get lost.
	notifiedPause = time.Second
	// maxFastRetries is how often such a waiter retries a failed poll after a short pause.
	// After that it polls once per notifiedPause, so that waiters do not overload slow servers.
	maxFastRetries = 7
	// maxFastPolls is how often a waiter polls at the usual pace before SlowDown applies. That takes about a second.
	maxFastPolls = 12
	// failurePause begins each of these later pauses, and no notification ends it. A failed request
	// can cause a notification itself, when it gives back what it has got.
	failurePause = notifiedPause / 10
	// keepSubscription is how long a subscription is kept after its last waiter has left: a
	// lock that had a waiter is likely to have another one soon.
	keepSubscription = 5 * time.Second
	// resubscribe is the pause after a failed subscription, and resubscribeRefused the
	// pause after one that the server has refused.
	resubscribe        = time.Second
	resubscribeRefused = 10 * time.Second
)

// A Set has the subscriptions of a Client. A lock that nobody waits for never touches its mutex.
type Set struct {
	Clock    *clock.Clock
	Tasks    *task.Group
	Notifier driver.Notifier // nil if the driver is none
	Warn     func(context.Context, error)

	byName sync.Map // of *subscription; changed with mu held

	mu     sync.Mutex // also guards the subscriptions
	next   time.Time  // earliest time for the next subscription, after a failed one
	warned bool
}

// A subscription notifies waiters of releases of one lock. Only sharers use it side by side, because the local
// queue gives every other caller the turn alone.
type subscription struct {
	set  *Set
	name string

	answered chan struct{}   // closed when Subscribe has returned
	ok       bool            // Subscribe has succeeded
	released <-chan struct{} // then receives the notifications
	stop     func()

	relayed atomic.Pointer[chan struct{}] // closed and replaced when a waiter takes a notification

	users int
	timer clock.Timer
	end   time.Time // zero while it has a user
}

// next returns a channel that is closed at the next call of relay.
func (sub *subscription) next() <-chan struct{} {
	sub.relayed.CompareAndSwap(nil, new(make(chan struct{})))
	return *sub.relayed.Load()
}

// relay passes a notification on to the other waiters.
func (sub *subscription) relay() {
	if last := sub.relayed.Swap(new(make(chan struct{}))); last != nil {
		close(*last)
	}
}

func (s *Set) find(name string) *subscription {
	v, _ := s.byName.Load(name)
	sub, _ := v.(*subscription)
	return sub
}

// use returns the subscription for name, or nil. It reports whether it has asked the driver for it. The
// caller counts as a user, unless it has already got this one.
func (s *Set) use(ctx context.Context, name string, has *subscription) (sub *subscription, asked bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if sub = s.find(name); sub != nil {
		if sub != has {
			sub.users++
		}
		sub.end = time.Time{}
		return sub, false
	}
	if s.Notifier == nil || time.Now().Before(s.next) {
		return nil, false
	}
	sub = &subscription{set: s, name: name, users: 1, answered: make(chan struct{})}
	s.byName.Store(name, sub)
	s.Tasks.Go(func() { sub.subscribe(context.WithoutCancel(ctx)) }) // it may take long
	return sub, true
}

func (sub *subscription) subscribe(caller context.Context) {
	s := sub.set
	ctx := s.Tasks.Request(context.Background(), time.Now().Add(task.MaxCall))
	defer ctx.Cancel()
	late, err := s.Tasks.Call(ctx, func(ctx context.Context) (err error) {
		sub.released, sub.stop, err = s.Notifier.Subscribe(ctx, sub.name)
		return err
	})
	s.mu.Lock()
	refused := task.IsPermanent(err)
	warn := refused && !s.warned
	switch {
	case err == nil:
		sub.ok = true
		if !sub.end.IsZero() {
			sub.leave()
		}
	case refused:
		s.next, s.warned = time.Now().Add(resubscribeRefused), true
	default:
		s.next = time.Now().Add(resubscribe)
	}
	if err != nil {
		s.byName.Delete(sub.name)
	}
	close(sub.answered)
	s.mu.Unlock()
	if warn {
		s.Warn(caller, fmt.Errorf("waiters poll, since the server refuses to notify them of releases: %w", err))
	}
	if late != nil && late.Err() == nil {
		sub.stop()
	}
}

// leave ends sub after keepSubscription, unless another waiter uses it. The mutex is held.
func (sub *subscription) leave() {
	sub.end = time.Now().Add(keepSubscription)
	sub.set.Clock.Set(&sub.timer, sub, sub.end)
}

// Wake implements clock.Sleeper.
func (sub *subscription) Wake() {
	s := sub.set
	s.mu.Lock()
	defer s.mu.Unlock()
	if sub.ready() && clock.Passed(sub.end) && s.byName.CompareAndDelete(sub.name, sub) {
		s.Tasks.Go(sub.stop)
	}
}

// ready reports whether sub is established. sub may be nil.
func (sub *subscription) ready() bool {
	if sub == nil {
		return false
	}
	select {
	case <-sub.answered:
		return sub.ok
	default:
		return false
	}
}

// A Waiter paces one caller's requests for a lock.
type Waiter struct {
	set      *Set
	name     string
	sub      *subscription   // nil if the caller has none
	used     *subscription   // waits for Leave; may be nil
	relayed  <-chan struct{} // from before the latest request
	listened bool            // sub was ready before the latest request
	quiet    bool            // a full pause has passed without a notification, so the next poll is not urgent

	refusals, failures int
	slowPause          time.Duration // see SlowDown
}

// Waiter returns a Waiter for name. It listens to a subscription that exists already, so it misses no
// release after its first request. But only a refusal prolongs the subscription.
func (s *Set) Waiter(name string) Waiter { return Waiter{set: s, name: name, sub: s.find(name)} }

// SlowDown lets a waiter without notifications, after its first few refusals, poll about as rarely as one with them.
// A short ttl asks for quick takeovers, and gets shorter pauses.
func (w *Waiter) SlowDown(ttl time.Duration) { w.slowPause = min(notifiedPause, ttl/10) }

// Asking is called before each request. It drops a notification: the request will see that release.
func (w *Waiter) Asking() {
	if w.listened = w.sub.ready(); !w.listened {
		return
	}
	select {
	case <-w.sub.released:
		w.sub.relay()
	default:
	}
	w.relayed = w.sub.next()
}

// AfterRefusal pauses after held, an ErrHeld.
func (w *Waiter) AfterRefusal(ctx context.Context, held error) {
	var pause time.Duration
	sub, asked := w.set.use(ctx, w.name, w.used)
	w.listened = w.listened && sub == w.sub
	w.sub, w.used = sub, sub
	switch {
	case !w.listened && sub.ready(): // no pause: the lock may have been released before the subscription began
	case asked:
		pause = notifiedPause / 4 // by then Subscribe has usually returned
	case sub.ready():
		pause = notifiedPause + rand.N(notifiedPause/4)
	case w.slowPause > 0 && w.refusals >= maxFastPolls:
		pause = max(w.set.Tasks.Backoff(w.refusals), w.slowPause-rand.N(w.slowPause/8+1))
	default:
		pause = w.set.Tasks.Backoff(w.refusals)
	}
	if e, ok := errors.AsType[*driver.HeldError](held); ok && e.Remaining > 0 {
		jitter := 4 * time.Millisecond
		if w.set.Notifier == nil { // only this poll can end the wait
			jitter = min(jitter, e.Remaining)
		}
		pause = min(pause, e.Remaining+time.Millisecond+rand.N(jitter))
	}
	w.refusals, w.failures = w.refusals+1, 0
	w.Pause(ctx, pause)
}

// AfterFailure pauses after a request that has failed.
func (w *Waiter) AfterFailure(ctx context.Context) {
	pause := w.set.Tasks.Backoff(w.failures)
	if slow := w.failures >= maxFastRetries; w.sub.ready() && (slow || w.quiet) {
		pause = notifiedPause + rand.N(notifiedPause/4)
		if slow {
			task.Sleep(ctx, failurePause)
			pause -= failurePause
		}
	}
	w.failures++
	w.Pause(ctx, pause)
}

// Pause waits for d, a notification, or the end of ctx. The start of a new subscription counts as a
// notification, since the lock may have been released before it.
func (w *Waiter) Pause(ctx context.Context, d time.Duration) {
	w.quiet = false
	if d == 0 {
		return
	}
	var answered, released, relayed <-chan struct{}
	if w.listened && w.sub.ready() {
		released, relayed = w.sub.released, w.relayed
	} else if w.sub != nil {
		answered = w.sub.answered
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-released:
		w.sub.relay()
	case <-relayed:
	case <-answered:
		if !w.sub.ready() {
			w.sub, w.used = nil, nil
		}
	case <-timer.C:
		w.quiet = d >= notifiedPause // a shorter pause ends when the holder's lease may have expired
	case <-ctx.Done():
	}
}

// Leave is called when the caller has the lock, or gives up.
func (w *Waiter) Leave() {
	if w.used == nil {
		return
	}
	w.set.mu.Lock()
	defer w.set.mu.Unlock()
	if w.used.users--; w.used.users == 0 {
		w.used.leave()
	}
}
