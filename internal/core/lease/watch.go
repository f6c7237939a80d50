package lease

import (
	"context"
	"slices"
	"sync"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/clock"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/optional"
)

// A Watch finds out that the server has taken away a lock with a fixed lease. It reads the lock's
// holders as often as a lease of that length would be renewed, and never extends it. If the
// lease is longer than the quarantine, the reads are its confirmations.
type Watch struct {
	k      *Keeper
	lease  *Lease // nil unless the reads confirm it
	name   string
	number uint64
	length time.Duration
	lost   func(error)

	mu      sync.Mutex
	timer   clock.Timer
	at      time.Time // of the next read; zero while one is running
	stopped bool
}

// minWatched keeps the reads apart. On a session, a fixed lease has no minimum.
const minWatched = 10 * time.Millisecond

// Watch calls lost when the holder with this number no longer has the lock called name, which l carries. It returns
// nil if the driver cannot tell, or is an optional.Announcer and l needs no confirmations.
func (l *Lease) Watch(name string, number uint64, length time.Duration, lost func(error)) *Watch {
	k := l.k
	confirms := l.lock != nil && k.Limited(length) < length // the renewals of a session confirm its locks
	_, announces := k.d.(optional.Announcer)
	if _, inspects := k.d.(driver.Inspector); !inspects || announces && !confirms || number == 0 {
		return nil
	}
	w, from := &Watch{k: k, name: name, number: number, length: max(k.Limited(length), minWatched), lost: lost}, time.Now()
	if confirms {
		w.lease, from = l, l.Valid().From
	}
	w.plan(k.renewalAt(from, w.length))
	return w
}

// Stop ends the reads.
func (w *Watch) Stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopped = true
	w.k.clock.Stop(&w.timer)
}

func (w *Watch) isStopped() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.stopped
}

func (w *Watch) plan(at time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.stopped {
		w.at = at
		w.k.clock.Set(&w.timer, w, at)
	}
}

// Wake implements clock.Sleeper.
func (w *Watch) Wake() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if clock.Passed(w.at) {
		w.at = time.Time{}
		w.k.reads.add(w.name, w, time.Now().Add(w.length))
	}
}

// read serves Watches with one request.
func (k *Keeper) read(watches []*Watch) {
	if watches = slices.DeleteFunc(watches, (*Watch).isStopped); len(watches) == 0 {
		return
	}
	var names []string
	var longest time.Duration // a short lease must not cut off the confirmation of a long one
	for _, w := range watches {
		names, longest = append(names, w.name), max(longest, w.length)
	}
	slices.Sort(names)
	names = slices.Compact(names)

	sent := time.Now()
	ctx := k.tasks.Request(context.Background(), sent.Add(min(longest/4, task.MaxCall)))
	defer ctx.Cancel()
	var readings []optional.Reading
	_, err := k.tasks.Call(ctx, func(ctx context.Context) error {
		readings = k.readAll(ctx, names)
		for _, r := range readings {
			slices.Sort(r.Numbers)
		}
		return nil
	})
	for _, w := range watches {
		if err != nil { // readAll may still be running
			w.finish(sent, false, err)
			continue
		}
		i, _ := slices.BinarySearch(names, w.name)
		_, held := slices.BinarySearch(readings[i].Numbers, w.number)
		w.finish(sent, held, readings[i].Err)
	}
}

// readAll calls the driver. There is only one name unless that is an optional.BatchReader.
func (k *Keeper) readAll(ctx context.Context, names []string) []optional.Reading {
	if d, ok := k.d.(optional.BatchReader); ok {
		return d.ReadAll(ctx, names)
	}
	holders, err := Holders(ctx, k.d.(driver.Inspector), names[0])
	r := optional.Reading{Err: err}
	for _, h := range holders {
		r.Numbers = append(r.Numbers, h.Number)
	}
	return []optional.Reading{r}
}

// finish applies the result of a read that was sent at sent. A read that fails proves nothing.
func (w *Watch) finish(sent time.Time, held bool, err error) {
	if w.lease != nil && (err != nil || held) {
		w.lease.read(sent, err)
	}
	switch {
	case err != nil:
		w.plan(time.Now().Add(w.k.retryPause(w.length)))
	case held:
		w.plan(w.k.renewalAt(sent, w.length))
	default:
		w.lost(driver.ErrNotHeld)
	}
}

// Holders returns the holders of a lock. For a free lock, there may be one Info whose Number is 0.
func Holders(ctx context.Context, d driver.Inspector, name string) ([]driver.Info, error) {
	if d, ok := d.(driver.Sharer); ok {
		return d.Holders(ctx, name)
	}
	info, err := d.Inspect(ctx, name)
	return []driver.Info{info}, err
}
