package redisconn

import (
	"cmp"
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/serverurl"
)

const (
	slowHandshake = 250 * time.Millisecond // begins a dial limit
	quickReply    = time.Second            // ends it
	longQueue     = 4                      // with so many waiting requests, any reply ends it, since a dial beats the queue
	maxLimited    = 15 * time.Second       // after the latest slow handshake
	redialPause   = 200 * time.Millisecond // covers the pause of go-redis between the tries of a dial
)

// A dialLimit keeps a fleet from burying a slow server in TLS handshakes, which cost it far more than requests. go-redis dials
// for each request that finds no idle connection. While the limit is in force, requests wait for an idle one instead.
type dialLimit struct {
	address atomic.Value                // of the server; behind Sentinels, each lookup updates it
	locate  func(context.Context) error // makes such a lookup; nil without Sentinels

	slowAt     atomic.Int64 // in Unix nanoseconds; 0 when a reply or a new primary has ended the limit
	answeredAt atomic.Int64 // likewise, for the latest reply or handshake
	overdue    atomic.Int64 // the start of a renewal that has timed out; if that is after answeredAt, one renewal may pass
	waiting    atomic.Int32 // requests
	busy       atomic.Int32 // requests and handshakes, which may leave idle connections

	poll     atomic.Pointer[chan struct{}] // closed when the running Poll returns; nil once a request has waited for it
	courtesy Courtesy                      // of the polls
}

// aim records the address of the server. A new primary ends the limit.
func (lim *dialLimit) aim(address string) {
	if lim.address.Swap(address) != address {
		lim.slowAt.Store(0)
	}
}

type renewalKey struct{}

// ForRenewal marks the requests of ctx as renewals that time out at end, unless that is zero. After such a timeout, the
// client of a URL keeps the next renewal from its spare connections and slow handshakes, which may all be dead.
func ForRenewal(ctx context.Context, end time.Time) context.Context {
	return context.WithValue(ctx, renewalKey{}, end)
}

// hook lets the scripts, polls and INFO of c wait for the limit. Other commands are rare, or belong to a login.
func (lim *dialLimit) hook(c *redis.Client) hook {
	return func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) (err error) {
		if _, polls := cmd.(pollCmd); polls {
			if !lim.courtesy.Allows(c) {
				return errPutOff
			}
			lim.wait(ctx, c, false)
			done := make(chan struct{})
			defer close(done)
			lim.poll.Store(&done)
			defer lim.poll.Store(nil)
			return next(ctx, cmd)
		}
		if name := cmd.Name(); name != "evalsha" && name != "eval" && name != "info" {
			return next(ctx, cmd)
		}
		end, renewal := ctx.Value(renewalKey{}).(time.Time)
		if now := time.Now(); now.Before(end) {
			timeout := time.AfterFunc(end.Sub(now), func() {
				lim.overdue.Store(now.UnixNano())
				lim.poll.Store(nil) // its connection may be dead too
				trim(c, 0)
			})
			defer func() {
				if !TimedOut(err) && ctx.Err() == nil {
					timeout.Stop()
				}
			}()
		}
		lim.wait(ctx, c, renewal)
		lim.busy.Add(1)
		defer lim.busy.Add(-1)
		began := time.Now()
		lim.followPoll(ctx, c)
		err = next(ctx, cmd)
		if err == nil || IsAnswer(err) {
			if lim.answeredAt.Store(time.Now().UnixNano()); time.Since(began) < quickReply || lim.waiting.Load() >= longQueue {
				lim.slowAt.Store(0)
			}
		}
		return err
	}
}

// wait returns when a request may go on, or when ctx has ended. go-redis then refuses the request.
func (lim *dialLimit) wait(ctx context.Context, c *redis.Client, renewal bool) {
	lim.waiting.Add(1)
	defer lim.waiting.Add(-1)
	for lim.busy.Load() > 0 && time.Since(time.Unix(0, lim.slowAt.Load())).Abs() < maxLimited && idleConns(c.PoolStats()) == 0 {
		if renewal && lim.overdue.Swap(0) > lim.answeredAt.Load() || !task.Sleep(ctx, task.About(50*time.Millisecond)) {
			return
		}
	}
}

// followPoll lets one request wait for the connection of a Poll, if another connection would need a handshake. Without the
// poll, the request would have gone on that connection, and waited as long for a slow server.
func (lim *dialLimit) followPoll(ctx context.Context, c *redis.Client) {
	if lim.poll.Load() == nil || c.Options().TLSConfig == nil || idleConns(c.PoolStats()) > 0 {
		return
	}
	if done := lim.poll.Swap(nil); done != nil {
		select {
		case <-*done:
		case <-ctx.Done():
		}
	}
}

// handshake is u.Secure for the server of lim. It goes on for a while after the deadline of dial, unless the
// primary is replaced. Otherwise go-redis would repeat it, and the server would pay for both.
func (lim *dialLimit) handshake(dial context.Context, u *serverurl.URL, tcp net.Conn, address string) (net.Conn, error) {
	lim.busy.Add(1)
	defer time.AfterFunc(redialPause, func() { lim.busy.Add(-1) })
	slow := time.AfterFunc(slowHandshake, func() { lim.slowAt.Store(time.Now().UnixNano()) })
	defer slow.Stop()

	end, _ := dial.Deadline()
	ctx, cancel := context.WithDeadline(context.WithoutCancel(dial), end.Add(handshakeGrace))
	defer cancel()
	defer context.AfterFunc(dial, func() {
		if TimedOut(dial.Err()) && lim.locate != nil {
			_ = lim.locate(ctx) // after a failure, the address stays
		}
		if !TimedOut(dial.Err()) || address != lim.address.Load() {
			cancel()
		}
	})()
	conn, err := u.Secure(ctx, tcp, address)
	if err == nil {
		lim.answeredAt.Store(time.Now().UnixNano())
	} else if errors.Is(err, context.Canceled) {
		err = cmp.Or(dial.Err(), err)
	}
	return conn, err
}
