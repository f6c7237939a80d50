// Package admin has the interfaces through which distlock's own tools reach into its drivers.
// Programs need none of them, so they are not in package driver.
package admin

import (
	"context"
	"errors"
)

// A Wiper is a driver that can remove what a tool has written. The drivers of all servers are
// Wipers. The memory driver is not, since its data ends with the process.
type Wiper interface {
	// Wipe removes all data under the driver's prefix, the wire version too, and that of the scopes
	// inside it. It refuses unless the driver was opened with a serverurl.URL.Scope. Close all Clients
	// of that scope first. Afterwards the driver is good only for Close.
	Wipe(ctx context.Context) error
}

// An Expirer is a driver that can end a session at the server, as if its TTL had expired. The
// session's owner must find that out by itself. Only drivers with a scope do this.
type Expirer interface {
	// Expire ends the session that holds the lock called name. Some servers let only the owner end a
	// session. Other drivers then do nothing, and return false.
	Expire(ctx context.Context, name string) (ended bool, err error)
}

var (
	// ErrNoScope is the refusal of a driver that was opened without a scope.
	ErrNoScope = errors.New("refused: the driver has no scope, so its prefix may have a user's locks")

	// ErrRestExpires reports that Wipe could not search for keys. It has removed those that never
	// expire, but none of the scopes inside.
	ErrRestExpires = errors.New("the server does not allow SCAN, so some keys stay until they expire")
)
