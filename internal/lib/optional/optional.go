// Package optional has the optional interfaces of drivers that package driver does not export, because they may still
// change. The core finds them by type assertion, so a method with a wrong signature would silently turn its feature
// off. Each backend therefore asserts those that it implements. The interfaces for the tools are in package admin.
package optional

import (
	"context"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/core/quarantine"
	"example.com/distlock/internal/lib/core/throttle"
)

// A Pinger is a driver whose Inspect needs fewer servers than a lock does.
type Pinger interface {
	Ping(context.Context) error
}

// A Sharder is a driver that may spread the names over several servers.
type Sharder interface {
	// ShardThrottle returns the throttle for the server that has name, or nil if there are no shards. It needs no
	// request once Check has succeeded.
	ShardThrottle(ctx context.Context, name string) *throttle.Throttle
}

// A Recoverer is a driver or a URL that knows which permanent errors can pass. Unlike the others, this method must not
// change: driver.PermanentError documents it.
type Recoverer interface {
	MayRecover(err error) bool
}

// A Quarantiner is a driver whose server can lose locks. See package quarantine.
type Quarantiner interface {
	// Quarantine returns the same value each time. It sends no request.
	Quarantine() quarantine.Policy

	// OnHolding is called once, before Check. holding reports whether the Client holds any lock, or has lost one whose
	// holder may still be at work.
	OnHolding(holding func() bool)
}

// QuarantineOf returns the quarantine of d, which is zero unless d is a Quarantiner.
func QuarantineOf(d driver.Driver) quarantine.Policy {
	if q, ok := d.(Quarantiner); ok {
		return q.Quarantine()
	}
	return quarantine.Policy{}
}

// An Announcer is a driver that soon reports each removed lock through Request.Lost. So the core need not read its
// fixed leases.
type Announcer interface {
	AnnouncesLosses()
}

// A Guesser is a driver whose Inspect may have to choose between several numbers. The reads of a fixed lease must not
// rely on that choice.
type Guesser interface {
	// Candidates returns all numbers that the holder of a lock may have, and none if the lock is free.
	Candidates(ctx context.Context, name string) ([]uint64, error)
}

// A Detacher is a driver.Lock whose driver remembers it until its release.
type Detacher interface {
	// Detach says that no Release will follow. It sends no request.
	Detach()
}

// A DetachPreparer is a driver.Lock that needs requests before it can do without its Client. A lock on a session must be
// one to be detached.
type DetachPreparer interface {
	// PrepareDetach makes the server keep the lock for the time left, whatever becomes of the Client. It returns soon
	// after ctx is done, and may overlap with Release.
	//
	// After ErrNotHeld or a lease.RemainsError, the lock counts as lost. After any other error, it must be as it was.
	PrepareDetach(ctx context.Context, left time.Duration) error
}

// A BoundedSession is a driver.Session whose room for locks depends on their names.
type BoundedSession interface {
	// Reserve reports whether the session has room for the lock that r will ask for, with this limit of holders.
	// If so, it keeps the room until the lock is released or refused. An empty session has room for any lock.
	Reserve(r driver.Request, limit int) bool
}

// A MarkReader is a driver.Marker that can read its mark without a list, which on some servers walks through all names.
type MarkReader interface {
	// MarkMetadata returns the metadata of each copy of the mark. If an earlier owner has set the mark, the copy of
	// the latest one is among them. It also works after the release, but may then miss the latest copy.
	MarkMetadata(ctx context.Context) ([]string, error)
}
