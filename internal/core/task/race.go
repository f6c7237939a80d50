package task

import (
	"context"
	"slices"
	"time"
)

// A Race tries several addresses, and takes the first that works.
//
// A silent server may be dead or only slow, and no timeout can tell which. So a Race gives up on none. It begins with
// entrant 0, and adds the next when the latest has failed or has had its head start. A healthy first server thus gets
// the only connection, and a frozen one costs only its head start.
type Race[T any] struct {
	Entrants  int // at least 1
	Try       func(ctx context.Context, entrant int) (T, error)
	HeadStart func(entrant int) time.Duration

	// The other fields are optional.

	// Final reports whether a failure ends the race, since no other entrant could do better.
	Final func(entrant int, err error) bool
	// Retry is called after a failure. It pauses, and reports whether the entrant tries again.
	Retry func(ctx context.Context, entrant int, err error) bool
	// Discard gets each success that has come too late.
	Discard func(T)
	// Go starts the goroutine of an entrant, if somebody must wait for it: Run does not. It is called in Run's
	// goroutine, in the order of the entrants.
	Go func(func())
}

// An Outcome says how a Race has ended.
type Outcome[T any] struct {
	// Entrant has decided the race: by its success, by a final failure, or as the last one to fail. Value and Err are
	// its result. If the context has ended first, Entrant is -1, and Err is the error of the context.
	Entrant int
	Value   T
	Err     error

	// Failures has the latest error of each entrant that has begun. It is nil for one that has not failed.
	Failures []error
}

// Run returns at the first success or final failure, once each entrant has failed, or when ctx ends. It then cancels the
// context of the entrants.
func (r Race[T]) Run(ctx context.Context) Outcome[T] {
	running, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan Outcome[T])
	var failures []error
	next := time.NewTimer(0)
	defer next.Stop()
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-next.C:
			entrant := len(failures)
			failures = append(failures, nil)
			r.start(func() { r.compete(running, entrant, results) })
			if len(failures) < r.Entrants {
				next.Reset(r.HeadStart(entrant))
			}
		case result := <-results:
			failures[result.Entrant] = result.Err
			allBegun := len(failures) == r.Entrants
			allFailed := allBegun && !slices.Contains(failures, nil)
			if result.Err == nil || r.isFinal(result) || allFailed {
				result.Failures = failures
				return result
			}
			if isLatest := result.Entrant == len(failures)-1; isLatest && !allBegun {
				next.Reset(0)
			}
		}
	}
	return Outcome[T]{Entrant: -1, Err: ctx.Err(), Failures: failures}
}

// compete sends the result of each try of an entrant, until the race is over.
func (r Race[T]) compete(ctx context.Context, entrant int, results chan<- Outcome[T]) {
	for {
		value, err := r.Try(ctx, entrant)
		select {
		case results <- Outcome[T]{Entrant: entrant, Value: value, Err: err}:
		case <-ctx.Done():
			if err == nil && r.Discard != nil {
				r.Discard(value)
			}
			return
		}
		if err == nil || r.Retry == nil || !r.Retry(ctx, entrant, err) {
			return
		}
	}
}

func (r Race[T]) isFinal(result Outcome[T]) bool {
	return r.Final != nil && r.Final(result.Entrant, result.Err)
}

func (r Race[T]) start(f func()) {
	if r.Go != nil {
		r.Go(f)
	} else {
		go f()
	}
}
