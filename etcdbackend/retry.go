package etcdbackend

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"
)

// Retries are usually left to the core. But this driver repeats requests within an attempt, since the
// client never learns that one was lost.
//
// Timeouts that double from the start would be worse: one election in four takes longer than 1.5 s, and
// the next copy would then be sent only after 3.5 s. With fixed timeouts, a slow cluster would have to
// serve everything twice.

// firstTimeout is how long to wait for an answer before sending a request again. If the
// server is slow, the timeout is longer.
const firstTimeout = 500 * time.Millisecond

// maxRefusedTokens is how often retry logs in for one request.
const maxRefusedTokens = 3

// retry sends a request until a server answers it or ctx ends. send sends it once.
//
// Requests can get lost without an error: a follower may forward them to a leader that
// has just died, or a member may stop responding. So after a timeout, retry sends the
// request again, to the client's next endpoint. At first the timeout is half a second,
// since an election takes one to two seconds. Later it grows. If the server is slow, the
// first timeout is twice the duration of the last answered request.
//
// If the server refuses the client's token, retry waits for a login, which the timeout does not limit.
//
// unanswered reports that a copy of the request got no answer. The server may have applied
// that copy, or may still do so. So a request must be harmless if it arrives twice.
func (b *backend) retry(ctx context.Context, send func(context.Context) error) (unanswered bool, err error) {
	return b.retryPrepared(ctx, func() error { return nil }, send)
}

// retryPrepared is like retry, but calls prepare before each copy. The timeout begins after that.
func (b *backend) retryPrepared(ctx context.Context, prepare func() error, send func(context.Context) error) (unanswered bool, err error) {
	var reason error // the last error that was not a timeout
	start, timeout, logins := time.Now(), b.timeout(), 0
	for pause := 5 * time.Millisecond; ; pause = min(2*pause, 100*time.Millisecond) {
		if b.cli.Ctx().Err() != nil {
			return unanswered, errNotConnected // the client library would retry for seconds
		}
		if ctx.Err() != nil {
			return unanswered, withReason(ctx.Err(), reason)
		}
		err = prepare()
		sent, timedOut := time.Now(), false
		if err == nil {
			once, cancel := context.WithTimeout(ctx, timeout)
			err = send(once)
			timedOut = once.Err() != nil
			cancel()
		}
		if err == nil {
			b.latency.Store(int64(time.Since(sent)))
			return unanswered, nil
		}
		repeated := unanswered
		unanswered = unanswered || !refused(err)
		if b.conn.needsLogin(err) && logins < maxRefusedTokens {
			reason = err
			if err = b.keepalives.logIn(ctx, sent); err == nil {
				logins++
				continue
			}
		}
		unreachable := b.conn.cc.GetState() == connectivity.TransientFailure
		if timedOut && unreachable {
			reason = errUnreachable
		}
		switch {
		case ctx.Err() != nil:
			if repeated { // every timeout may have been too short: start with a longer one next time
				b.latency.Store(int64(min(timeout, time.Since(start)) * 3 / 4))
			}
			return unanswered, withReason(err, reason)
		case timedOut:
			timeout = max(timeout, min(time.Since(start)/3, 5*time.Second))
		case errors.Is(rpctypes.Error(err), rpctypes.ErrNoLeader), interrupted(err) && !unreachable:
			reason = err
		default: // the server has rejected the request, or no server can be reached
			return unanswered, err
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// timeout is how long to wait for an answer before sending a request for the second time.
func (b *backend) timeout() time.Duration {
	return max(firstTimeout, 2*time.Duration(b.latency.Load()))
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
	if _, ok := errors.AsType[notSentError](err); ok {
		return true
	}
	e, ok := errors.AsType[rpctypes.EtcdError](rpctypes.Error(err))
	if !ok {
		return status.Code(err) == codes.ResourceExhausted // gRPC does not accept messages of this size
	}
	switch e.Code() {
	case codes.PermissionDenied, codes.Unauthenticated, codes.InvalidArgument,
		codes.FailedPrecondition, codes.NotFound, codes.ResourceExhausted:
		return !outOfSpace(err)
	}
	return errors.Is(e, rpctypes.ErrNoLeader)
}

// outOfSpace reports whether the server has run out of space. It may have applied the request
// nevertheless.
func outOfSpace(err error) bool { return errors.Is(rpctypes.Error(err), rpctypes.ErrNoSpace) }

// interrupted reports whether the outcome of a request that ended with err is unknown.
func interrupted(err error) bool {
	code := status.Code(err)
	if e, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		code = e.Code()
	}
	return code == codes.Unavailable || code == codes.Canceled || code == codes.DeadlineExceeded
}

// do sends a transaction or a read with retry.
func (b *backend) do(ctx context.Context, op clientv3.Op) (r clientv3.OpResponse, unanswered bool, err error) {
	unanswered, err = b.retry(ctx, func(ctx context.Context) (err error) {
		r, err = b.kv.Do(ctx, op)
		return err
	})
	if err == nil {
		b.term.Store(termOf(r))
	}
	return r, unanswered, err
}

// doAll sends ops that need not be atomic, and returns their results. They share one transaction, unless
// the server has a low --max-txn-ops.
func (b *backend) doAll(ctx context.Context, ops []clientv3.Op) ([]*etcdserverpb.ResponseOp, error) {
	r, _, err := b.do(ctx, clientv3.OpTxn(nil, ops, nil))
	if err == nil {
		return r.Txn().Responses, nil
	}
	half := len(ops) / 2
	if half == 0 || !errors.Is(err, rpctypes.ErrTooManyOps) {
		return nil, err
	}
	first, err := b.doAll(ctx, ops[:half])
	if err != nil {
		return nil, err
	}
	second, err := b.doAll(ctx, ops[half:])
	return append(first, second...), err
}
