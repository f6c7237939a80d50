//go:build deployments

package deployments

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
)

// jobs is a series of jobs that several Clients all try to run with Once.
type jobs struct {
	mu      sync.Mutex
	started int // jobs 0 to started-1 have run
	lastErr error
}

// runJobs lets n new Clients work through the series until the end of the test. The test fails if a
// job runs twice or is skipped.
func runJobs(t *testing.T, d deployment, base string, n int) *jobs {
	const work = 100 * time.Millisecond // so that a fault nearly always meets a running job
	j := &jobs{}
	for range n {
		c := d.open(t)
		var wg sync.WaitGroup
		t.Cleanup(wg.Wait)
		wg.Go(func() {
			for next := 0; t.Context().Err() == nil; {
				_, err := distlock.Once(t.Context(), c, fmt.Sprint(base, "-", next), time.Hour, func(context.Context, *distlock.Lock) error {
					j.start(t, next)
					time.Sleep(work)
					return nil
				})
				if err != nil {
					j.failed(err)
					time.Sleep(work) // an error that comes at once must not keep the machine busy
					continue
				}
				next++
			}
		})
	}
	return j
}

func (j *jobs) start(t *testing.T, job int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case job < j.started:
		t.Errorf("job %d runs again; last error: %v", job, j.lastErr)
	case job > j.started:
		t.Errorf("job %d counts as done, but has not run", j.started)
	}
	j.started = max(j.started, job+1)
}

func (j *jobs) failed(err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.lastErr = err
}

func (j *jobs) state() (started int, lastErr error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.started, j.lastErr
}

// checkProgress waits until another job starts.
func (j *jobs) checkProgress(t *testing.T) {
	before, _ := j.state()
	if !within(patience, func() bool { now, _ := j.state(); return now > before }) {
		_, err := j.state()
		t.Errorf("no job has started within %v; last error: %v", patience, err)
	}
}
