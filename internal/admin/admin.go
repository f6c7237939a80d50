// Package admin has the interfaces through which distlock's own tools reach into its drivers.
// Programs need none of them, so they are not in package driver.
package admin

import "context"

// A Wiper is a driver that can remove what a tool has written.
type Wiper interface {
	// Wipe removes all data under the driver's prefix, the wire version too. It refuses unless the
	// driver was opened with a serverurl.URL.Scope. Close all Clients of that scope first.
	Wipe(ctx context.Context) error
}
