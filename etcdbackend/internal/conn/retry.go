package conn

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/internal/core/task"
)

// Retries are usually left to the core. But a Conn repeats requests within an attempt, since the
// client never learns that one was lost.
//
// Timeouts that double from the start would be worse: one election in four takes longer than 1.5 s, and
// the next copy would then be sent only after 3.5 s. With fixed timeouts, a slow cluster would have to
// serve everything twice.

// firstTimeout is how long a healthy member may take to answer a request.
const firstTimeout = 500 * time.Millisecond

// maxRefusedTokens is how often retry logs in for one request.
const maxRefusedTokens = 3

// retry sends a request until a server answers it or ctx ends. send sends it once.
//
// Requests can get lost without an error: a follower may forward them to a leader that
// has just died, or a member may stop responding. So after a timeout, retry sends the
// request again, and searches for a better route. At first the timeout is half a second,
// since an election takes one to two seconds. Later it grows. If the server is slow, the
// first timeout is twice the duration of a recent request.
//
// If the server refuses the client's token, retry waits for a login, which the timeout does not limit.
func (c *Conn) retry(ctx context.Context, send func(context.Context) error) error {
	_, err := c.retryWith(ctx, nil, send)
	return err
}

// retryWith is like retry, and reports whether a copy got no answer. With late, send may outlast the call.
func (c *Conn) retryWith(ctx context.Context, late *Straggler, send func(context.Context) error) (unanswered bool, _ error) {
	var reason error // the last error that was not a timeout
	start, timeout, logins := time.Now(), c.timeout(), 0
	backoff := task.Backoff{First: 5 * time.Millisecond, Max: 100 * time.Millisecond, Factor: 2}
	for pause := backoff.First; ; pause = backoff.Next(pause) {
		if c.cli.Ctx().Err() != nil {
			return unanswered, c.Wrap(errNotConnected) // the client library would retry for seconds
		}
		if ctx.Err() != nil {
			return unanswered, c.Wrap(withReason(ctx.Err(), reason))
		}
		if c.account != nil {
			c.account.followEndpoints()
		}
		route, sent := c.transport.route.Load(), time.Now()
		timedOut, err := c.sendWith(ctx, late, timeout, send)
		if err == nil {
			c.answered(time.Since(sent))
			return unanswered, nil
		}
		repeated := unanswered
		if !refused(err) {
			unanswered, late = true, nil // the reply to a later copy says nothing about this one
		}
		if c.transport.needsLogin(err) && logins < maxRefusedTokens {
			reason = err
			if err = c.logIn(ctx, sent); err == nil {
				logins++
				continue
			}
		}
		unreachable := c.unreachable()
		if timedOut && unreachable {
			reason = errUnreachable
		}
		unserved := timedOut || declined(err) || interrupted(err)
		overdue := time.Since(start) >= min(timeout/2, c.MinTimeout) // callers may not wait for a whole timeout
		if unserved && (unreachable || overdue) {
			c.suspect(route, sent)
		}
		switch {
		case ctx.Err() != nil:
			if repeated { // every timeout may have been too short: start with a longer one next time
				c.latency.Store(int64(min(timeout, time.Since(start)) * 3 / 4))
			}
			if errors.Is(err, context.Canceled) { // perhaps by sendOnce, just before the deadline of ctx
				err = ctx.Err()
			}
			return unanswered, c.Wrap(withReason(clientv3.ContextError(ctx, err), reason))
		case timedOut:
			timeout = max(timeout, min(time.Since(start)/3, 5*time.Second))
		case declined(err), interrupted(err) && !unreachable:
			reason = err
		default: // the server has rejected the request, or no server can be reached
			return unanswered, c.Wrap(rpctypes.Error(err))
		}
		task.Sleep(ctx, task.Jitter(pause))
	}
}

// sendOnce sends one copy of a request. That gets twice its timeout if other replies have slowed down meanwhile: it
// is then probably in a queue, which a second copy would make longer.
func (c *Conn) sendOnce(ctx context.Context, timeout time.Duration, send func(context.Context) error) (timedOut bool, err error) {
	once, cancel := context.WithTimeout(ctx, 2*timeout)
	defer cancel()
	replies := c.replies.Load()
	defer time.AfterFunc(timeout, func() {
		if c.replies.Load() == replies || c.timeout() <= timeout {
			cancel()
		}
	}).Stop()
	err = clientv3.ContextError(once, send(once))
	return once.Err() != nil, err
}

// answered records a reply that has taken this long. A slower one fades only gradually, or jitter would pass for lost requests.
func (c *Conn) answered(took time.Duration) {
	c.latency.Store(max(int64(took), min(c.latency.Load(), int64(firstTimeout))*31/32))
	c.replies.Add(1)
}

// timeout is how long to wait for an answer before sending a request for the second time.
func (c *Conn) timeout() time.Duration {
	return max(c.MinTimeout, 2*time.Duration(c.latency.Load()))
}
