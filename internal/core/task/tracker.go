package task

import "sync"

// A Tracker counts the work that a driver's Close waits for. Unlike with a sync.WaitGroup, work may begin during the
// wait: a Client does not wait for calls that are late. The zero value is ready for use.
type Tracker struct {
	mu      sync.Mutex
	running int
	waiters []chan struct{}
}

// Begin counts work until End is called.
func (t *Tracker) Begin() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.running++
}

// End ends the work of one call of Begin.
func (t *Tracker) End() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.running--; t.running == 0 {
		for _, w := range t.waiters {
			close(w)
		}
		t.waiters = nil
	}
}

// Go runs f in a goroutine, and counts it as work.
func (t *Tracker) Go(f func()) {
	t.Begin()
	go func() {
		defer t.End()
		f()
	}()
}

// Wait returns as soon as no work is running.
func (t *Tracker) Wait() { <-t.Idle() }

// Idle returns a channel that is closed as soon as no work is running.
func (t *Tracker) Idle() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	idle := make(chan struct{})
	if t.running == 0 {
		close(idle)
	} else {
		t.waiters = append(t.waiters, idle)
	}
	return idle
}
