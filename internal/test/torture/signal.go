package torture

import (
	"context"
	"time"
)

const (
	// overdueLimit is how long a single context may outlive its deadline. It is generous,
	// since a busy machine can keep the library's thread waiting while another thread runs.
	overdueLimit = 200 * time.Millisecond

	overdueStep = 5 * time.Millisecond
)

// A signalWatch measures how long the context of a lock outlives a deadline. It has its own goroutine,
// and calls no method of the lock: that could block, or read the clock and end the context.
type signalWatch struct {
	deadline time.Time
	timer    *time.Timer
	done     chan struct{}
	overdue  time.Duration
}

func watchSignal(ctx context.Context, deadline time.Time) *signalWatch {
	w := &signalWatch{deadline: deadline, done: make(chan struct{})}
	w.timer = time.AfterFunc(time.Until(deadline), func() {
		defer close(w.done)
		w.overdue = runningTime(func() bool { return sleep(ctx, overdueStep) })
	})
	return w
}

// wait returns 0 before the deadline. After it, wait blocks until the context ends or reaches overdueLimit.
func (w *signalWatch) wait() (overdue time.Duration) {
	if time.Now().Before(w.deadline) {
		return 0
	}
	<-w.done
	return w.overdue
}

// stop ends the watch. Do not call wait after it.
func (w *signalWatch) stop() { w.timer.Stop() }

// runningTime returns how long the process runs until step returns false, but at most overdueLimit. Each step
// counts as overdueStep, however long it takes, so the time in which the process is starved does not count.
// After a freeze it starts again, since all the library's timers are due at once then.
func runningTime(step func() bool) (d time.Duration) {
	for d < overdueLimit {
		began := time.Now()
		if !step() {
			break
		}
		if d += overdueStep; time.Since(began) > overdueLimit {
			d = 0
		}
	}
	return d
}

// sleep reports whether ctx has lasted for d.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
