//go:build linux

package torture

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/share"
)

// tasks has the step that each goroutine of a worker repeats. One more goroutine runs task.repeat.
var tasks = []func(task, context.Context){
	task.takeHot, task.takeHot, task.takeHot, task.takeCold, task.takeCold, task.hoard, task.hoard, task.lead, task.runJob,
	task.takeShared, task.takeShared, task.takeShared, task.takeShared, task.takeAll, task.standBy, task.standBy,
	task.detach, task.detach, task.detach, task.detach, task.keep, task.keep, task.keep, task.keep,
}

type task struct {
	*workerState
	round int
	dice
}

// HotNames returns the names for which all workers compete in a round. Rounds count from 1. The last
// name is new in each round.
func HotNames(round int) []string { return []string{"hot/a", "hot/b", fmt.Sprint("hot/", round)} }

// SharedNames returns the read-write lock and the semaphore of a round.
func SharedNames(round int) []string {
	return []string{fmt.Sprint("read-write/", round), fmt.Sprint("semaphore/", round)}
}

// NewNames returns the hot and shared names that no earlier round has used.
func NewNames(round int) []string {
	hot := HotNames(round)
	return append(SharedNames(round), hot[len(hot)-1])
}

const (
	repeatPrefix  = "periodic/"
	leaderName    = "leader"
	coldNames     = 96
	detachedNames = 8
	jobPeriod     = 200 * time.Millisecond
)

func coldName(i int) string { return fmt.Sprint("cold/", i) }

func (t task) takeHot(ctx context.Context) {
	t.take(ctx, Pick(t.Rand, HotNames(t.round)), 0, 2*t.TTL, t.moment())
}

// takeCold keeps requests under way while the hot names wait for a holder that is cut off.
func (t task) takeCold(ctx context.Context) {
	t.take(ctx, coldName(t.IntN(coldNames)), 0, 100*time.Millisecond, t.moment())
}

// standBy waits for a long time if another task hoards the lock. So a fault meets waiters whose holders go on renewing.
func (t task) standBy(ctx context.Context) {
	t.take(ctx, coldName(t.IntN(coldNames)), 0, 2*stormLength*t.TTL, t.moment())
}

// takeShared takes the read-write lock or the semaphore, now and then alone. Most sharers stay much
// longer than a request takes, or one too many would seldom be seen. A few stay until they are renewed.
func (t task) takeShared(ctx context.Context) {
	if !t.Sharing {
		return
	}
	i := t.IntN(2)
	name, limit := SharedNames(t.round)[i], []int{share.Unlimited, 3 - t.round%2}[i]
	switch {
	case t.oneIn(8):
		t.take(ctx, name, 0, 2*t.TTL, t.moment())
	case t.oneIn(100):
		t.take(ctx, name, limit, 2*t.TTL, t.upTo(t.TTL))
	case t.oneIn(3):
		t.take(ctx, name, limit, 2*t.TTL, t.moment())
	default:
		t.take(ctx, name, limit, 2*t.TTL, t.upTo(200*time.Millisecond))
	}
}

// moment returns the time of a short piece of work.
func (t task) moment() time.Duration { return t.duration(10*time.Microsecond, 10*time.Millisecond) }

// impatient returns a context that ends before patience is over, in one of the ways in which those of callers do.
func (t task) impatient(ctx context.Context, patience time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, t.upTo(patience))
	if t.oneIn(3) { // at any point of the call
		time.AfterFunc(t.duration(20*time.Microsecond, 100*time.Millisecond), cancel)
	}
	return ctx, cancel
}

// sharing returns the options for a hold with this Limit.
func sharing(limit int) []distlock.LockOption {
	switch limit {
	case 0:
		return nil
	case share.Unlimited:
		return []distlock.LockOption{distlock.Shared()}
	}
	return []distlock.LockOption{distlock.WithLimit(limit)}
}

// take holds one lock for the time of its work. A limit of 0 asks for the exclusive lock.
func (t task) take(ctx context.Context, name string, limit int, patience, work time.Duration) {
	wait, cancel := t.impatient(ctx, patience)
	defer cancel()

	h := t.call("Lock", name)
	h.Limit = limit
	var lock *distlock.Lock
	var err error
	if t.oneIn(4) {
		h.Call = "TryLock"
		lock, err = t.client.TryLock(wait, name, sharing(limit)...) // may fail for any reason
	} else {
		lock, err = t.client.Lock(wait, name, sharing(limit)...)
		t.checkWaited(wait, h, err)
	}
	if err == nil {
		cancel() // must not affect the lock
		t.use(ctx, h, lock, work)
		_ = lock.Unlock() // goes on in the background if it fails
	}
}

// takeAll gives DoAll two or three names in any order, sometimes as a reader. It seldom includes a shared
// name, since it keeps the hot ones from others while it waits for the sharers.
func (t task) takeAll(ctx context.Context) {
	names, limit := HotNames(t.round), 0
	t.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	names = names[:2+t.IntN(2)]
	switch kind := t.IntN(8); {
	case kind == 0:
		names[0] = Pick(t.Rand, SharedNames(t.round))
	case kind == 1 && t.Sharing:
		names[0], limit = SharedNames(t.round)[0], share.Unlimited
	}
	ctx, cancel := t.impatient(ctx, 2*t.TTL)
	defer cancel()

	all, ran := t.call("DoAll", strings.Join(names, ", ")), false
	err := distlock.DoAll(ctx, t.client, names, func(ctx context.Context, locks []*distlock.Lock) error {
		ran = true
		var using sync.WaitGroup
		for i, lock := range locks {
			h, t := *all, t.fork()
			h.Name, h.Limit = names[i], limit
			using.Go(func() { t.use(ctx, &h, lock, t.moment()) })
		}
		using.Wait()
		return nil
	}, sharing(limit)...)
	if !ran { // otherwise the error is a loss, or that of a release
		t.checkWaited(ctx, all, err)
	}
}

// fork returns a task for another goroutine.
func (t task) fork() task { return task{t.workerState, t.round, newDice(t.Uint64(), 0)} }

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
		t := t.fork()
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

// detach takes a fixed lease, and leaves it to another worker. Sometimes it takes an ordinary lock instead. Either
// way, it is the rival that waits for the end of a detached lock.
func (t task) detach(ctx context.Context) {
	if t.NoDetach {
		return
	}
	name := fmt.Sprint("detached/", t.IntN(detachedNames))
	if t.oneIn(3) {
		t.take(ctx, name, 0, 2*t.TTL, t.upTo(t.TTL/10))
		return
	}
	wait, cancel := t.impatient(ctx, 2*t.TTL)
	defer cancel()
	h := t.call("Lock", name)
	lock, err := t.client.Lock(wait, name, distlock.WithFixedLease(t.lease()))
	if t.checkWaited(wait, h, err); err != nil {
		return
	}
	t.use(ctx, h, lock, t.moment())
	valid := lock.ValidUntil()
	if lock.Detach() != nil {
		_ = lock.Unlock()
		return
	}
	h.Until = t.Clock.at(valid)
	t.record(entry{Hold: h})
	t.ask[bool]("Leave", Transfer{t.round, t.Name, h})
}

// lease returns a time for a detached lock. It is at most the TTL, so that the quarantine covers it if a server loses data.
func (t task) lease() time.Duration { return t.TTL - t.upTo(t.TTL*5/6) }

// keep extends a lock that another worker has detached, also around its end and after ForceUnlock.
func (t task) keep(ctx context.Context) {
	h := t.ask[Transfer]("Collect", Transfer{Round: t.round, Worker: t.Name}).Hold
	if h == nil {
		return
	}
	h.Keeper = t.Name
	for range 1 + t.IntN(6) {
		pause := max(time.Duration(h.Until-t.Clock.now()), time.Millisecond)
		if t.oneIn(4) {
			pause += t.duration(t.TTL/100, t.TTL) // the server keeps the lock a little beyond Until
		} else {
			pause = t.upTo(pause)
		}
		if !sleep(ctx, pause) {
			return
		}
		if h.Forced == 0 && t.oneIn(6) {
			h.Forced = t.Clock.now()
			h.Until = min(h.Until, h.Forced)
			t.record(entry{Hold: h})
			if t.client.ForceUnlock(ctx, h.Name, h.Token) != nil {
				return // the request may still arrive, and undo an extension
			}
			sleep(ctx, t.duration(time.Millisecond, t.TTL/10))
		}
		d, called := t.lease(), t.Clock.now()
		switch err := t.client.Extend(ctx, h.Name, h.Token, d); {
		case err == nil:
			h.Extended, h.Until = called, max(h.Until, called.add(d-d/10))
			t.record(entry{Hold: h})
		case errors.Is(err, distlock.ErrNotHeld):
			if t.Clock.now() < h.Until {
				h.Loss = distlock.ReasonRevoked.String()
				t.record(entry{Hold: h})
			}
			return
		}
	}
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

// repeat is a replica of the round's periodic job for some time. Some runs fail, and some take several periods.
func (t task) repeat(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, t.upTo(2*stormLength*t.TTL))
	defer cancel()
	replica := t.call("Repeat", fmt.Sprint(repeatPrefix, t.round))
	err := distlock.Repeat(ctx, t.client, replica.Name, distlock.Every(periodLength), func(ctx context.Context, lock *distlock.Lock, due time.Time) error {
		run, work := *replica, t.upTo(periodLength/3)
		run.Period = periodAt(due)
		if t.oneIn(30) {
			work += 2 * periodLength
		}
		t.use(ctx, &run, lock, work)
		if t.oneIn(8) {
			return errJob
		}
		run.Finished = ctx.Err() == nil
		t.record(entry{Hold: &run})
		return nil
	})
	t.checkWaited(ctx, replica, err)
}

// observe records which periods Repeat reports as done or as skipped.
func (w *workerState) observe(_ context.Context, ev distlock.Event) {
	if ev.Kind != distlock.EventDone && ev.Kind != distlock.EventSkipped || !strings.HasPrefix(ev.Name, repeatPrefix) {
		return
	}
	job, start, _ := strings.CutLast(ev.Name, "/")
	due, err := time.Parse(time.RFC3339, start)
	if err != nil {
		fatal(err)
	}
	o := &outcome{Worker: w.Name, Name: job, First: periodAt(due), Last: periodAt(due), Done: ev.Kind == distlock.EventDone, At: w.Clock.now()}
	if ev.Err != nil { // later periods were skipped too
		o.Last = periodAt(ev.At)
	}
	w.record(entry{Outcome: o})
}

// call begins a hold, which use completes if the call succeeds.
func (w *workerState) call(call, name string) *hold {
	return &hold{Worker: w.Name, Call: call, Name: name, Called: w.Clock.now()}
}

// checkWaited records an error that has come before the end of ctx.
func (w *workerState) checkWaited(ctx context.Context, h *hold, err error) {
	if err != nil && ctx.Err() == nil && !errors.Is(err, distlock.ErrClosed) {
		w.record(entry{Refusal: &refusal{w.Name, h.Name, err.Error(), h.Called, w.Clock.now()}})
	}
}

// use reads the lock's register, works until d is over, ctx ends or the lock is lost, and then writes.
// It writes even after a loss, and sometimes much later, as a holder does that was paused after its last check.
// A sharer leaves the register alone, since its token is not meant for a fence.
func (t task) use(ctx context.Context, h *hold, lock *distlock.Lock, d time.Duration) {
	h.ID = fmt.Sprint(t.Name, ".", t.Life, ".", t.holds.Add(1))
	h.Token, h.From = lock.Token(), t.Clock.now()
	valid := lock.ValidUntil()
	if !valid.IsZero() {
		h.Until = t.Clock.at(valid)
	}
	register := Access{Register: fmt.Sprint(h.Name, " in round ", t.round), Token: h.Token}
	if !h.shared() {
		if read := t.access(register); !read.Refused {
			h.Update = &update{Register: register.Register, Read: read.Value}
		}
	}
	t.record(entry{Hold: h})

	ctx, cancel := context.WithTimeout(lock.Context(ctx), d)
	defer cancel()
	signal, overdue := watchSignal(ctx, valid), time.Duration(0)
	for working := true; working; {
		working = sleep(ctx, 50*time.Millisecond)
		overdue = signal.wait() // first, since ValidUntil would end a context that the library has forgotten
		if renewed := lock.ValidUntil(); renewed.After(valid) {
			signal.stop()
			signal, overdue = watchSignal(ctx, renewed), 0
			valid, h.Until = renewed, t.Clock.at(renewed)
			t.record(entry{Hold: h})
		}
	}
	signal.stop()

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
		h.Until, h.Overdue = min(h.Until, t.Clock.at(lost.At)), overdue
		// After the deadline, the server may well say that the lock is gone.
		if h.Loss = lost.Reason.String(); lost.Reason == distlock.ReasonRevoked && !lost.At.Before(valid) {
			h.Loss = distlock.ReasonExpired.String()
		}
	}
	t.record(entry{Hold: h})
}
