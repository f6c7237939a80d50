package lease

import (
	"cmp"
	"time"

	"example.com/distlock/internal/core/clock"
)

// This file has the first rule of package quarantine. The server keeps a lease for its whole TTL, but may lose it, and
// then pauses only for the length of the quarantine. So a longer lease also ends when its last confirmation is that old.
//
// Each of the two ends has the margin for its own length. A read shows that the server still has a fixed lease, but not
// for how much longer, and a fast clock gains on the holder's for the whole TTL.

// A confirmation is the last reply that has shown a lease at the server.
type confirmation struct {
	counts  clock.Span // from the send time, for the length of the quarantine minus the margin
	readErr error      // of the last read of a Watch, if no confirmation has followed
}

// Limited returns how long a holder with this ttl may go on without a confirmation.
func (k *Keeper) Limited(ttl time.Duration) time.Duration {
	if k.limit > 0 {
		return min(ttl, k.limit)
	}
	return ttl
}

// confirm records that the server had l after the time sent.
func (l *Lease) confirm(sent time.Time) {
	limit := l.k.Limited(l.ttl)
	switch {
	case limit == l.ttl:
		l.confirmed = nil
	case l.confirmed == nil:
		l.confirmed = &confirmation{counts: l.k.span(sent, limit)}
	case sent.After(l.confirmed.counts.From):
		*l.confirmed = confirmation{counts: atLeast(l.k.span(sent, limit), l.confirmed.counts)}
	}
	l.setDeadline()
}

// read records a read that was sent at sent, and has found the lock unless it has failed.
func (l *Lease) read(sent time.Time, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.check() != nil, l.confirmed == nil: // a late reply does not undo a loss
	case err != nil:
		l.confirmed.readErr = err
	default:
		l.confirm(sent)
	}
}

// limitedNow reports whether the last confirmation ends before the TTL does.
func (l *Lease) limitedNow() bool {
	return l.confirmed != nil && l.k.clock.Remaining(l.confirmed.counts) < l.k.clock.Remaining(l.kept)
}

// valid returns the time in which a holder may go on.
func (l *Lease) valid() clock.Span {
	if l.limitedNow() {
		return l.confirmed.counts
	}
	return l.kept
}

// expiry returns the loss of a lease that is no longer valid.
func (l *Lease) expiry() *Loss {
	if l.limitedNow() {
		return &Loss{Cause: Expired, Err: cmp.Or(l.confirmed.readErr, l.lastErr), Limit: l.k.limit}
	}
	return &Loss{Cause: Expired, Err: l.lastErr}
}
