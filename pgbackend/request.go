package pgbackend

import (
	"context"
	"time"
)

// A request says how to treat a statement on its way to the server. The zero value is an ordinary one that is not paced.
type request struct {
	purpose purpose

	// pacedSince is when the request began to wait for its turn to log in. If it is zero, the request logs in at once.
	pacedSince time.Time
}

type purpose int

const (
	ordinary purpose = iota
	granting         // it may grant a lock, so the quarantine applies
	renewing         // it goes before all others, since locks expire while it waits
)

func (r request) isGrant() bool   { return r.purpose == granting }
func (r request) isRenewal() bool { return r.purpose == renewing }
func (r request) isPaced() bool   { return !r.pacedSince.IsZero() }

// paced returns a copy of r that waits for its turn to log in from now on.
func (r request) paced() request {
	r.pacedSince = time.Now()
	return r
}

// hookArgs are for the hooks that pgx calls back. Only a context gets from our call of pgx to such a hook, so these
// are the only values that the driver puts into one.
type hookArgs struct {
	request    request       // for beforeConnect, checkIdle and requirePrimary
	freshSince time.Time     // for checkIdle: while a ping hangs, it closes idle connections from before this time
	grace      time.Duration // for graceHandler; 0 stands for the usual grace
}

type hookArgsKey struct{}

// withHookArgs returns the context for one call of pgx. A call that may dial needs it even if args is empty: see isOwnDial.
func withHookArgs(ctx context.Context, args *hookArgs) context.Context {
	return context.WithValue(ctx, hookArgsKey{}, args)
}

func hookArgsOf(ctx context.Context) *hookArgs {
	if args, ok := ctx.Value(hookArgsKey{}).(*hookArgs); ok {
		return args
	}
	return new(hookArgs)
}

// isOwnDial reports whether the driver has asked for a dial. pgx also dials by itself, with a new context, to cancel the
// statement of a broken connection.
func isOwnDial(ctx context.Context) bool { return ctx.Value(hookArgsKey{}) != nil }
