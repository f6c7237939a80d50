package membackend

import (
	"context"
	"fmt"
	"sync"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
)

// Store plays the part of the server: it keeps the locks of all Clients that [New] creates
// with it. Its methods are safe for concurrent use.
type Store struct {
	mu     sync.Mutex        // also guards all queues and locks of the Store
	queues map[string]*queue // by name; only a name that is held has one
	outage error             // set by SetError

	// now is the Store's clock. It stands still during a request, so nothing expires halfway through one.
	now time.Time

	// lastNumber is that of the latest grant. All names share the counter, so a name's numbers
	// keep increasing although the Store forgets the name whenever it is free.
	lastNumber uint64

	// marks are apart from the queues, since a mark outlives its lock. They are sorted by name, because
	// distlock.Repeat reads a mark by listing its name as a prefix. Such a list must not visit all marks.
	marks           []*driver.Mark
	marksAfterSweep int // see sweepMarks
}

// NewStore returns an empty Store.
func NewStore() *Store { return &Store{queues: make(map[string]*queue)} }

// New returns a Client that keeps its locks in s. Share one Client in the code that stands for one process.
func New(s *Store, opts ...distlock.Option) (*distlock.Client, error) {
	if s == nil || s.queues == nil {
		return nil, fmt.Errorf("%w: membackend: Store must not be nil", distlock.ErrInvalid)
	}
	return distlock.New(&backend{store: s}, opts...)
}

// Revoke takes the lock called name away from its holders, and gives it to the next waiter. It
// reports whether there was a holder. The holder may learn of the loss only after Revoke has
// returned, so wait for the end of its context.
func (s *Store) Revoke(name string) bool {
	s.enter()
	defer s.end()
	holders := s.holders(name)
	for _, l := range holders {
		l.revoke()
	}
	s.advance(name)
	return len(holders) > 0
}

// SetError simulates an outage: every request fails with err until SetError(nil) is called.
// Locks that are not renewed because of the outage are lost within one TTL.
func (s *Store) SetError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.outage = err
}

// begin starts a request. If it returns nil, the caller has the Store to itself until it calls end.
// A real server needs a transaction or a script to make each request atomic in this way.
func (s *Store) begin(ctx context.Context) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	s.enter()
	if err := s.outage; err != nil {
		s.end()
		return err
	}
	return nil
}

// enter is like begin, but for steps that an outage does not stop, such as an expiry.
func (s *Store) enter() {
	s.mu.Lock()
	s.now = time.Now()
}

// end finishes what begin or enter has started.
func (s *Store) end() { s.mu.Unlock() }
