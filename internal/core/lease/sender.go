package lease

import (
	"slices"
	"sync"
	"time"

	"example.com/distlock/internal/core/clock"
	"example.com/distlock/internal/core/task"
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
	size  int // most places in a request
	send  func([]T)

	mu      sync.Mutex
	due     []*request[T]
	newest  *request[T]            // nil unless it is due
	byKey   map[string]*request[T] // of those that are due
	sorted  bool                   // due is in the order of the deadlines
	running int
}

type request[T item] struct {
	keys     []string // one for each place
	items    []T
	deadline time.Time // the nearest of the items
}

// add sends item when the clock has woken all that are due with it. Items with the same key share one place in a
// request, unless the key is empty.
func (s *sender[T]) add(key string, item T, deadline time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.due) == 0 {
		s.byKey = map[string]*request[T]{}
		s.clock.Soon(s.start)
	}
	r := s.byKey[key]
	if r == nil {
		r = s.takePlace(key)
	}
	r.items, r.deadline, s.sorted = append(r.items, item), clock.Earlier(r.deadline, deadline), false
}

// takePlace gives key a place in the newest request, or in a new one.
func (s *sender[T]) takePlace(key string) *request[T] {
	if s.newest == nil || len(s.newest.keys) == s.size {
		s.newest = new(request[T])
		s.due = append(s.due, s.newest)
	}
	s.newest.keys = append(s.newest.keys, key)
	if key != "" {
		s.byKey[key] = s.newest
	}
	return s.newest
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
		if s.newest == r {
			s.newest = nil
		}
		for _, key := range r.keys {
			delete(s.byKey, key)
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
