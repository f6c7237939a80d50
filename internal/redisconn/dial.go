package redisconn

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/serverurl"
)

// A dialer is also the hook that makes a client use it.
type dialer func(ctx context.Context, network, address string) (net.Conn, error)

func (d dialer) DialHook(redis.DialHook) redis.DialHook                                  { return redis.DialHook(d) }
func (dialer) ProcessHook(h redis.ProcessHook) redis.ProcessHook                         { return h }
func (dialer) ProcessPipelineHook(h redis.ProcessPipelineHook) redis.ProcessPipelineHook { return h }

// newDialer returns a dialer with the timeout and the TLS settings of o, and with the certificates that the files of u have
// at each call.
func newDialer(u serverurl.URL, o *redis.Options, lim *dialLimit) dialer {
	timeout := o.DialTimeout
	if u.TLS = o.TLSConfig; u.Dial == nil {
		u.Dial, u.Tap = redis.NewDialer(&redis.Options{DialTimeout: timeout}), nil
	}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		conn, err := u.Dial(ctx, network, address)
		if u.Dialed != nil {
			u.Dialed(err)
		}
		if err != nil {
			return nil, err
		}
		if u.TLS != nil && address == lim.address.Load() {
			conn, err = lim.handshake(ctx, &u, conn, address)
		} else {
			conn, err = u.Secure(ctx, conn, address)
		}
		if Disconnected(err) && !Permanent(err) {
			err = fmt.Errorf("%w (%w)", err, errNoHandshake)
		} else if err == nil && u.Tap != nil {
			conn = u.Tap(conn)
		}
		return conn, err
	}
}

// Dials remembers why a client's last dial has failed. go-redis repeats a refused dial for about 1.7 s. A request
// that has less time gets only the error of its context, as if the server were slow.
type Dials struct {
	failure atomic.Pointer[net.OpError] // nil after a success or a timeout
}

// Watch returns a copy of u whose clients report their dials to d.
func (d *Dials) Watch(u *serverurl.URL) *serverurl.URL {
	watched := *u
	watched.Dialed = func(err error) {
		op, failed := errors.AsType[*net.OpError](err)
		if failed && (op.Timeout() || errors.Is(op, context.Canceled)) {
			op = nil
		}
		d.failure.Store(op)
	}
	return &watched
}

// Explain adds the failure of the last dial to err, which must say that a request was given up. It adds only the
// text, since the request may have been sent on another connection. d may be nil.
func (d *Dials) Explain(err error) error {
	if d == nil {
		return err
	}
	if op := d.failure.Load(); op != nil {
		return fmt.Errorf("%w (the last attempt to connect failed: %s)", err, op.Error())
	}
	return err
}
