package coretest

import (
	"context"
	"slices"
	"sync"

	"example.com/distlock"
)

// Events records the events that an observer receives.
type Events struct {
	mu  sync.Mutex
	all []distlock.Event
}

// Observe is the function for distlock.WithObserver.
func (ev *Events) Observe(_ context.Context, e distlock.Event) {
	ev.mu.Lock()
	defer ev.mu.Unlock()
	ev.all = append(ev.all, e)
}

// Of returns the events of one kind.
func (ev *Events) Of(kind distlock.EventKind) (found []distlock.Event) {
	for _, e := range ev.All() {
		if e.Kind == kind {
			found = append(found, e)
		}
	}
	return found
}

// All returns the events so far.
func (ev *Events) All() []distlock.Event {
	ev.mu.Lock()
	defer ev.mu.Unlock()
	return slices.Clip(ev.all)
}
