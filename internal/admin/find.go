package admin

import (
	"context"

	"example.com/distlock/driver"
)

// A Finder is a driver that can tell an operator why a lock is free.
type Finder interface {
	// Find reads what the server has besides the lock called name. Unlike a list of marks, it does not
	// search through other names. Call it after Check has succeeded.
	Find(ctx context.Context, name string) (Found, error)
}

// Found is the result of Find.
type Found struct {
	Used bool         // a client has set up the driver's prefix
	Mark *driver.Mark // nil unless the name is marked as done
}
