package admin

import (
	"context"

	"example.com/distlock/driver"
)

// A Counter is a driver that can count what its servers store, for conformance.Counter. All drivers are Counters.
type Counter interface {
	// Count counts the keys or nodes under the driver's prefix, whatever their names. It leaves out marks, and
	// the keys of a fixed set of buckets. It may read all the others, so the prefix should be that of a test.
	Count(ctx context.Context) (Count, error)
}

// A Count is the result of a Counter.
type Count struct {
	Keys      int
	EmptyDirs int // those of the Keys that ZooKeeper removes by itself, unless it is set to keep them
}

// CountAndClose counts with d, which must be a Counter, and closes it.
func CountAndClose(ctx context.Context, d driver.Driver) (Count, error) {
	defer func() { _ = d.Close(ctx) }() // it has no locks
	return d.(Counter).Count(ctx)
}
