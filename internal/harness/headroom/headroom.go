// Package headroom tells the conformance suite and the benchmark how many connections a user's server has free.
package headroom

import (
	"context"
	"errors"

	"example.com/distlock/internal/serverurl"
)

// Connections is what a server says about its limit of connections.
type Connections struct {
	Known  bool // Free is valid
	Free   int  // on the server that has the fewest
	Pooled bool // a pooler is in between, whose own limits are unknown
}

// Ask asks the servers of u. The command distlock sets it, since the tools must not import each client library.
var Ask = func(context.Context, *serverurl.URL) Connections { return Connections{} }

// ErrTooFew means that a tool has not run, because the server's other users would have been short of connections.
var ErrTooFew = errors.New("too few connections are free")
