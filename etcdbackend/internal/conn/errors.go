package conn

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
)

var (
	errWatchRefused = errors.New("etcd: the server has refused a watch")
	errNotConnected = errors.New("not connected")
	errUnreachable  = errors.New("no member can be reached")
)

// permanent lists errors that retrying cannot fix. Errors for an invalid or outdated auth
// token are not in the list, since a login fixes them.
var permanent = []error{
	rpctypes.ErrUserEmpty,
	rpctypes.ErrAuthFailed,
	rpctypes.ErrAuthNotEnabled,
	rpctypes.ErrPermissionDenied,
	rpctypes.ErrPermissionNotGranted,
	rpctypes.ErrRoleNotFound,
	rpctypes.ErrRequestTooLarge,
	rpctypes.ErrTooManyOps,
	rpctypes.ErrLeaseTTLTooLarge,
}

// Wrap gives err, which is not nil, the form that all errors of c have.
func (c *Conn) Wrap(err error) error {
	if errors.Is(err, rpctypes.ErrLeaseNotFound) {
		return driver.ErrNotHeld
	}
	err = fmt.Errorf("etcd at %s: %w", c, err)
	if c.cli.Ctx().Err() != nil {
		return &driver.PermanentError{Err: fmt.Errorf("the client was closed: %w", err)}
	}
	if errors.Is(err, rpctypes.ErrPermissionDenied) {
		err = fmt.Errorf("%w: the user needs read and write permission for the keys that begin with %q", err, c.prefix)
	}
	if errors.Is(err, rpctypes.ErrUserEmpty) {
		err = fmt.Errorf("%w: the server demands a user and a password, or a client certificate", err)
	}
	if errors.Is(err, rpctypes.ErrAuthFailed) {
		err = &task.LoginError{Err: err}
	}
	if OutOfSpace(err) {
		err = fmt.Errorf("%w: compact and defragment the cluster, then disarm its alarm; "+
			"restart no member before that, since an election would end the locks that are held", err)
	}
	if slices.ContainsFunc(permanent, func(p error) bool { return errors.Is(err, p) }) {
		return &driver.PermanentError{Err: err}
	}
	if status.Code(err) == codes.Unimplemented {
		return &driver.PermanentError{Err: fmt.Errorf("not an etcd v3 server: %w", err)}
	}
	return err
}

// withReason adds reason to err. err says only that the context has ended, and reason is the
// error of an earlier copy of the request.
func withReason(err, reason error) error {
	if reason == nil {
		return err
	}
	return fmt.Errorf("%w; previous error: %v", err, reason) //nolint:errorlint // reason says nothing about the outcome
}

// refused reports whether err proves that the server has not applied the request.
func refused(err error) bool {
	if _, notSent := errors.AsType[notSentError](err); notSent || declined(err) {
		return true
	}
	e, ok := errors.AsType[rpctypes.EtcdError](rpctypes.Error(err))
	if !ok {
		return status.Code(err) == codes.ResourceExhausted // gRPC does not accept messages of this size
	}
	switch e.Code() {
	case codes.PermissionDenied, codes.Unauthenticated, codes.InvalidArgument,
		codes.FailedPrecondition, codes.NotFound, codes.ResourceExhausted:
		return !OutOfSpace(err)
	}
	return false
}

// declined reports whether a member has refused a request because of its present role in the cluster. The request
// has had no effect, and can succeed later or at another member. Some of these errors reach the client only as text.
func declined(err error) bool {
	switch rpctypes.ErrorDesc(err) {
	case rpctypes.ErrorDesc(rpctypes.ErrGRPCNoLeader),
		rpctypes.ErrorDesc(rpctypes.ErrGRPCNotSupportedForLearner),
		"raft proposal dropped", // before it was logged or forwarded, as by a leader that hands over
		"not a primary lessor":  // a leader could not confirm its office for a renewal
		return true
	}
	return false
}

// OutOfSpace reports whether the server has run out of space. It may have applied the request
// nevertheless.
func OutOfSpace(err error) bool { return errors.Is(rpctypes.Error(err), rpctypes.ErrNoSpace) }

// interrupted reports whether the outcome of a request that ended with err is unknown.
func interrupted(err error) bool {
	code := status.Code(err)
	if e, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		code = e.Code()
	}
	return code == codes.Unavailable || code == codes.Canceled || code == codes.DeadlineExceeded ||
		rpctypes.ErrorDesc(err) == "raft: stopped" // the member shuts down, and may have logged the request
}

// Unanswered reports whether err, the error of a login, says that no member could serve it.
func Unanswered(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || interrupted(err) || declined(err)
}

// A notSentError is the error of a request that was not sent.
type notSentError struct{ error }

func (e notSentError) Unwrap() error { return e.error }
