package lease

import (
	"slices"
	"sync"
	"time"

	"example.com/distlock/internal/lib/core/clock"
	"example.com/distlock/internal/lib/core/task"
)

const (
	maxRequests = 8                      // of a sender at a time; leaves connections free for other calls
	slowRequest = 100 * time.Millisecond // after this time, a request no longer counts for maxRequests
)

type item interface{ *Lease | *Watch }

// A sender gathers the items that are due into requests, and runs a few of these at a time. The nearest
// deadline goes first.
type sender[T item] struct {
	clock *clock.Clock
	tasks *task.Group
	size  int // most items in a request
	send  func([]T)

	mu      sync.Mutex
	due     []*request[T]
	last    map[string]*request[T] // of those that are due, by key
	sorted  bool                   // due is in the order of the deadlines
	running int
}

type request[T item] struct {
	key      string
	items    []T
	deadline time.Time // the nearest of the items
}

// add sends item when the clock has woken all that are due with it. Only items with the same key
// share a request.
func (s *sender[T]) add(key string, item T, deadline time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.due) == 0 {
		s.last = map[string]*request[T]{}
		s.clock.Soon(s.start)
	}
	r := s.last[key]
	if r == nil || len(r.items) == s.size {
		r = &request[T]{key: key}
		s.due, s.last[key] = append(s.due, r), r
	}
	r.items, r.deadline, s.sorted = append(r.items, item), clock.Earlier(r.deadline, deadline), false
}

// start starts the requests for which there is room.
func (s *sender[T]) start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.sorted {
		slices.SortFunc(s.due, func(a, b *request[T]) int { return a.deadline.Compare(b.deadline) })
		s.sorted = true
	}
	for s.running < maxRequests && len(s.due) > 0 {
		r := s.due[0]
		s.due[0], s.due = nil, s.due[1:]
		if s.last[r.key] == r {
			delete(s.last, r.key)
		}
		s.running++
		s.tasks.Go(func() {
			makeRoom := sync.OnceFunc(func() {
				s.mu.Lock()
				s.running--
				s.mu.Unlock()
				s.start()
			})
			defer makeRoom()
			s.clock.Urgent.CatchUp() // in an outage, futile requests would take the CPU from the loss signals
			// A request without a reply must not delay those to other servers.
			defer time.AfterFunc(slowRequest, makeRoom).Stop()
			s.send(r.items)
		})
	}
}
