//go:build linux

package torture

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"example.com/distlock"
)

// tasks has the step that each goroutine of a worker repeats.
var tasks = []func(task, context.Context){
	task.takeHot, task.takeHot, task.takeHot, task.takeCold, task.takeCold, task.hoard, task.hoard, task.lead, task.runJob,
}

type task struct {
	*worker
	round int
	dice
}

// HotNames returns the names for which all workers compete in a round. Rounds count from 1. The last
// name is new in each round.
func HotNames(round int) []string { return []string{"hot/a", "hot/b", fmt.Sprint("hot/", round)} }

const (
	leaderName = "leader"
	coldNames  = 96
	jobPeriod  = 200 * time.Millisecond
)

func coldName(i int) string { return fmt.Sprint("cold/", i) }

func (t task) takeHot(ctx context.Context) { t.take(ctx, Pick(t.Rand, HotNames(t.round)), 2*t.TTL) }

// takeCold keeps requests under way while the hot names wait for a holder that is cut off.
func (t task) takeCold(ctx context.Context) {
	t.take(ctx, coldName(t.IntN(coldNames)), 100*time.Millisecond)
}

// take holds one lock for a moment. It waits for less than patience, in one of the ways in which callers do.
func (t task) take(ctx context.Context, name string, patience time.Duration) {
	wait, cancel := context.WithTimeout(ctx, t.upTo(patience))
	defer cancel()
	if t.oneIn(3) { // at any point of the call
		defer time.AfterFunc(t.duration(20*time.Microsecond, 100*time.Millisecond), cancel).Stop()
	}

	h := t.call("Lock", name)
	var lock *distlock.Lock
	var err error
	if t.oneIn(4) {
		h.Call = "TryLock"
		lock, err = t.client.TryLock(wait, name) // may fail for any reason
	} else {
		lock, err = t.client.Lock(wait, name)
		t.checkWaited(wait, h, err)
	}
	if err == nil {
		cancel() // must not affect the lock
		t.use(ctx, h, lock, t.duration(10*time.Microsecond, 10*time.Millisecond))
		_ = lock.Unlock() // goes on in the background if it fails
	}
}

// hoard takes several locks at the same time and keeps them, so that they are renewed together.
func (t task) hoard(ctx context.Context) {
	var holding sync.WaitGroup
	work := t.upTo(2 * stormLength * t.TTL)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, i := range t.Perm(coldNames)[:1+t.IntN(8)] {
		var opts []distlock.LockOption
		switch limit := t.TTL/2 + t.upTo(t.TTL/2); t.IntN(8) {
		case 0:
			opts = append(opts, distlock.WithFixedLease(limit))
		case 1:
			opts = append(opts, distlock.WithMaxHold(limit))
		}
		t := task{t.worker, t.round, newDice(t.Uint64(), 0)}
		holding.Go(func() {
			h := t.call("TryLock", coldName(i))
			if lock, err := t.client.TryLock(ctx, h.Name, opts...); err == nil {
				t.use(ctx, h, lock, work)
				_ = lock.Unlock()
				if t.oneIn(4) {
					cancel() // so that a last lock does not keep the task from taking new ones
				}
			}
		})
	}
	holding.Wait()
}

// lead stands for election for some time.
func (t task) lead(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, t.upTo(4*t.TTL))
	defer cancel()
	candidacy := t.call("Lead", leaderName)
	err := distlock.Lead(ctx, t.client, leaderName, func(ctx context.Context, lock *distlock.Lock) error {
		term := t.call("Lead", leaderName)
		term.Called = candidacy.Called
		t.use(ctx, term, lock, 4*t.TTL)
		return context.Cause(ctx)
	})
	t.checkWaited(ctx, candidacy, err)
}

var errJob = errors.New("the job has failed")

// runJob runs the job of the present period, or of one that is long past.
func (t task) runJob(ctx context.Context) {
	due := time.Duration(t.Clock.now())
	if t.oneIn(4) {
		due -= t.duration(jobPeriod, 20*t.TTL)
	}
	ctx, cancel := context.WithTimeout(ctx, t.duration(time.Millisecond, 4*t.TTL))
	defer cancel()
	h := t.call("Once", fmt.Sprint("job/", int64(due/jobPeriod)))
	ran, err := distlock.Once(ctx, t.client, h.Name, 24*time.Hour, func(ctx context.Context, lock *distlock.Lock) error {
		h.Finished = !t.oneIn(4)
		if t.use(ctx, h, lock, t.duration(100*time.Microsecond, 100*time.Millisecond)); !h.Finished {
			return errJob
		}
		return nil
	})
	switch {
	case err != nil:
		if e, ok := errors.AsType[*distlock.Error](err); ok && e.Op == "lock" {
			t.checkWaited(ctx, h, err)
		}
	case ran:
		h.Marked = true
		t.record(entry{Hold: h})
	default:
		t.record(entry{Skip: &skip{t.Name, h.Name, t.Clock.now()}})
	}
}

// call begins a hold, which use completes if the call succeeds.
func (w *worker) call(call, name string) *hold {
	return &hold{Worker: w.Name, Call: call, Name: name, Called: w.Clock.now()}
}

// checkWaited records an error that has come before the end of ctx.
func (w *worker) checkWaited(ctx context.Context, h *hold, err error) {
	if err != nil && ctx.Err() == nil && !errors.Is(err, distlock.ErrClosed) {
		w.record(entry{Refusal: &refusal{w.Name, h.Name, err.Error(), h.Called, w.Clock.now()}})
	}
}

// use reads the lock's register, works until d is over, ctx ends or the lock is lost, and then writes.
// It writes even after a loss, and sometimes much later, as a holder does that was paused after its last check.
func (t task) use(ctx context.Context, h *hold, lock *distlock.Lock, d time.Duration) {
	h.ID = fmt.Sprint(t.Name, ".", t.Life, ".", t.holds.Add(1))
	h.Token, h.From = lock.Token(), t.Clock.now()
	valid := lock.ValidUntil()
	if !valid.IsZero() {
		h.Until = t.Clock.at(valid)
	}
	register := Access{Register: fmt.Sprint(h.Name, " in round ", t.round), Token: h.Token}
	if read := t.access(register); !read.Refused {
		h.Update = &update{Register: register.Register, Read: read.Value}
	}
	t.record(entry{Hold: h})

	ctx, cancel := context.WithTimeout(lock.Context(ctx), d)
	defer cancel()
	for working := true; working; {
		working = sleep(ctx, 50*time.Millisecond)
		if renewed := lock.ValidUntil(); renewed.After(valid) {
			valid, h.Until = renewed, t.Clock.at(renewed)
			t.record(entry{Hold: h})
		}
	}

	if lock.Err() != nil && t.oneIn(3) {
		time.Sleep(t.upTo(t.TTL))
	}
	if h.Update != nil {
		register.Value = h.ID
		h.Update.Refused, h.Update.Returned = t.access(register).Refused, t.Clock.now()
	}
	end := t.Clock.now()
	if lost, ok := errors.AsType[*distlock.LostError](lock.Err()); !ok {
		h.Until = end
	} else {
		h.Until = min(h.Until, t.Clock.at(lost.At))
		// After the deadline, the server may well say that the lock is gone.
		if h.Loss = lost.Reason.String(); lost.Reason == distlock.ReasonRevoked && !lost.At.Before(valid) {
			h.Loss = distlock.ReasonExpired.String()
		}
	}
	t.record(entry{Hold: h})
}
