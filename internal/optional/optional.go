// Package optional has the optional interfaces of drivers that package driver does not export, because they may still
// change. The core finds them by type assertion, so a method with a wrong signature would silently turn its feature
// off. Each backend therefore asserts those that it implements. The interfaces for the tools are in package admin.
package optional

import (
	"context"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/core/throttle"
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

// A Doubter is a driver that can notice that its server may have lost locks, but not which.
type Doubter interface {
	// OnDoubt is called once, before Check. recheck makes the Client ask the server about all its locks. It does not block.
	OnDoubt(recheck func())
}

// An Announcer is a driver that soon reports each removed lock through Request.Lost. So the core need not read its
// fixed leases.
type Announcer interface {
	AnnouncesLosses()
}

// A BatchReader is a driver.Inspector that reads the locks of many fixed leases in one request. The core then uses
// neither Inspect nor Holders for them.
type BatchReader interface {
	// ReadAll reads up to 100 different locks, and extends none. The result has one Reading per name, in the same order.
	// A Reading confirms or ends a lease, so it must fail rather than show data that may be old.
	ReadAll(ctx context.Context, names []string) []Reading
}

// A Reading is the result of a read of one lock.
type Reading struct {
	Numbers []uint64 // all that a holder may have, even if Inspect would choose between them; none if the lock is free
	Err     error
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
