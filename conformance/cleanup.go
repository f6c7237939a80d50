package conformance

import (
	"sync"
	"time"

	"example.com/distlock"
)

// A cleanupStack has the functions that were passed to Cleanup.
type cleanupStack struct {
	mu    sync.Mutex
	funcs []func()
}

func (s *cleanupStack) push(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.funcs = append(s.funcs, f)
}

// pop removes the latest function and returns it, or nil if there is none.
func (s *cleanupStack) pop() (f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.funcs); n > 0 {
		f, s.funcs = s.funcs[n-1], s.funcs[:n-1]
	}
	return f
}

// run calls the functions, the latest first.
func (s *cleanupStack) run() {
	for f := s.pop(); f != nil; f = s.pop() {
		isolate(f)
	}
}

// isolate calls f in another goroutine, so that a call of Fatal ends only f.
func isolate(f func()) {
	var wg sync.WaitGroup
	wg.Go(f)
	wg.Wait()
}

// closeInTime closes l, and reports whether that took less than waitTimeout.
func closeInTime(l *distlock.Client) bool {
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		_ = l.Close() // the cases in the "close" area check the error
	}()
	return closedWithin(closed, waitTimeout)
}

// closedWithin waits for at most d until ch is closed, and reports whether it is.
func closedWithin(ch <-chan struct{}, d time.Duration) bool {
	select {
	case <-ch:
		return true
	case <-time.After(d):
		return false
	}
}
