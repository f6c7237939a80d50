// Package exclusion checks the promises of a lock while its holders run in this process. Each value
// watches one lock name. Zero values are ready to use, and safe for concurrent use.
package exclusion

import (
	"cmp"
	"errors"
	"fmt"
	"sync"

	"example.com/distlock"
)

// Each violation matches one of these errors.
var (
	ErrTwoHolders = errors.New("two holders at once")
	ErrDisorder   = errors.New("tokens out of order")
)

// Holders counts the callers between Enter and Leave. It excuses nobody, not even after a loss.
type Holders struct {
	Limit int // how many may hold the lock together. Default: 1

	mu        sync.Mutex
	now, peak int
}

// Enter counts a new holder, and returns an error if there are too many. Call Leave in either case.
func (h *Holders) Enter() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.now++
	h.peak = max(h.peak, h.now)
	if limit := max(h.Limit, 1); h.now > limit {
		return fmt.Errorf("%w: %d hold a lock with room for %d", ErrTwoHolders, h.now, limit)
	}
	return nil
}

// Leave must be called before the holder unlocks.
func (h *Holders) Leave() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.now--
}

// Peak returns the largest number of holders so far.
func (h *Holders) Peak() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.peak
}

// Follows returns an error unless the token of a later holder is larger than that of an earlier one.
func Follows(later, earlier distlock.Token) error {
	if later <= earlier {
		return fmt.Errorf("%w: %d of a later holder is not larger than %d of an earlier one", ErrDisorder, later, earlier)
	}
	return nil
}

// Tokens checks that tokens grow from holder to holder.
type Tokens struct {
	mu      sync.Mutex
	highest distlock.Token
}

// Next returns an error unless token is larger than 0 and all earlier tokens.
func (t *Tokens) Next(token distlock.Token) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	earlier := t.highest
	t.highest = max(earlier, token)
	return Follows(token, earlier)
}

// Highest returns the largest token so far.
func (t *Tokens) Highest() distlock.Token {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.highest
}

// A Lease is a granted lock of any library. It must be comparable.
type Lease interface {
	Err() error // not nil if the holder knows that it has lost the lock
}

// Leases checks an exclusive lock whose holders may lose it. It excuses a holder that knows of its loss.
type Leases struct {
	mu     sync.Mutex
	holder Lease
	tokens Tokens
}

// Acquired must be called right after a grant. It also checks the token of a *distlock.Lock. The error
// may match both ErrTwoHolders and ErrDisorder.
func (l *Leases) Acquired(lease Lease) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if lease.Err() != nil { // it may get here after the next holder
		return nil
	}
	var overlap, disorder error
	if l.holder != nil && l.holder.Err() == nil {
		overlap = fmt.Errorf("%w: a grant came while an earlier one was held", ErrTwoHolders)
	}
	l.holder = lease
	if lock, ok := lease.(*distlock.Lock); ok {
		disorder = l.tokens.Next(lock.Token())
	}
	if overlap != nil && disorder != nil {
		return fmt.Errorf("%w; %w", overlap, disorder)
	}
	return cmp.Or(overlap, disorder)
}

// Releasing must be called right before the holder unlocks.
func (l *Leases) Releasing(lease Lease) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.holder == lease {
		l.holder = nil
	}
}
