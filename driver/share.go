package driver

import (
	"context"
	"errors"
)

// ErrLimit reports that others share the lock, or wait to, with another limit. Return it inside a
// PermanentError, and say what the two limits are.
var ErrLimit = errors.New("distlock: lock is shared with another limit")

// A Sharer is a Driver whose locks can have several holders, for distlock.Shared and distlock.WithLimit.
// It needs FIFO.
type Sharer interface {
	Driver

	// NewSharedLock is like NewLock, for a lock that up to limit owners hold together. limit is at least 2,
	// and math.MaxInt32 for distlock.Shared.
	//
	// Owners of both kinds wait in one queue. An owner from NewSharedLock gets the lock when all holders,
	// and all waiters ahead of it, have the same limit, and there are fewer of them than limit. If the
	// oldest sharer that holds or waits has another limit, the owner gets ErrLimit and leaves nothing at the server.
	//
	// Each holder is renewed, released and removed by itself, and has a number that no other has. The number is
	// larger than those of all owners that have left before it asked, and of all exclusive holders before
	// it. An exclusive holder has a larger number than all holders before it.
	//
	// Several owners of one Client may wait for a name at the same time. They share one subscription of a
	// Notifier, and all ask again after a notification. distlock does not use them as Markers.
	NewSharedLock(r Request, limit int) Lock

	// Holders returns what Inspector.Inspect does, once for each holder, with its Number, Metadata,
	// Requested and Expires. The smallest number comes first. It returns none if the lock is free.
	Holders(ctx context.Context, name string) ([]Info, error)
}
