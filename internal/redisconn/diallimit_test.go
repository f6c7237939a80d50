package redisconn

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/internal/test/expect"
)

const (
	oldPrimary, newPrimary = "old:1", "new:1"
	longHandshake          = dialTimeout + handshakeGrace
)

// A stall is a dialLimit whose servers accept connections, but answer no handshake.
type stall struct{ dialLimit }

// dial returns how long a dial takes.
func (s *stall) dial(ctx context.Context, network, address string) time.Duration {
	u := serverurl.URL{Dial: func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() { _, _ = io.Copy(io.Discard, far) }() // until near is closed
		return near, nil
	}}
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, dialTimeout) // as the pool of go-redis does
	defer cancel()
	_, _ = newDialer(u, &redis.Options{DialTimeout: dialTimeout, TLSConfig: new(tls.Config)}, &s.dialLimit)(ctx, network, address) // always fails
	return time.Since(began)
}

// request returns how long a request waits for the limit. Its reply then takes the given time.
func (s *stall) request(ctx context.Context, c *redis.Client, command string, takes time.Duration) time.Duration {
	began := time.Now()
	_ = s.hook(c)(ctx, redis.NewCmd(ctx, command), func(context.Context, redis.Cmder) error {
		time.Sleep(takes)
		return nil
	})
	return time.Since(began) - takes
}

func TestHandshakeOutlivesItsDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := new(stall)
		want := func(ctx context.Context, what, address string, limit time.Duration) {
			if took := s.dial(ctx, "tcp", address); took != limit {
				t.Errorf("%s: the handshake ends after %v, want %v", what, took, limit)
			}
		}
		s.aim(oldPrimary)
		want(t.Context(), "the primary", oldPrimary, longHandshake)
		want(t.Context(), "a Sentinel", "sentinel:1", dialTimeout)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		want(ctx, "a canceled dial", oldPrimary, time.Second)
		synctest.Wait() // the earlier handshakes have read locate
		s.locate = func(context.Context) error {
			s.aim(newPrimary)
			return nil
		}
		want(t.Context(), "a replaced primary", oldPrimary, dialTimeout)
	})
}

// A request and a handshake begin together. Two seconds later, another request finds no idle connection.
func TestDialLimit(t *testing.T) {
	c := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"}) // only for its empty pool
	defer c.Close()
	const later, never = 2 * time.Second, time.Minute
	for name, test := range map[string]struct {
		reply            time.Duration // to the first request
		command, primary string
		passes           time.Duration // in whole seconds
	}{
		"silence":              {never, "evalsha", oldPrimary, maxLimited},
		"silence, INFO":        {never, "info", oldPrimary, maxLimited},
		"silence, login":       {never, "hello", oldPrimary, later},
		"silence, new primary": {never, "evalsha", newPrimary, later},
		"slow":                 {quickReply, "evalsha", oldPrimary, longHandshake},
		"quick":                {quickReply - 1, "evalsha", oldPrimary, later},
	} {
		synctest.Test(t, func(t *testing.T) {
			defer time.Sleep(never)
			ctx, s := t.Context(), new(stall)
			s.aim(oldPrimary)
			go s.request(ctx, c, "evalsha", test.reply)
			go s.dial(ctx, "tcp", oldPrimary)
			time.Sleep(later)
			s.aim(test.primary)
			if passed := later + s.request(ctx, c, test.command, 0); passed.Truncate(time.Second) != test.passes {
				t.Errorf("%s: the request passes at %v, want %v", name, passed, test.passes)
			}
		})
	}
}

// A request and a handshake begin together. A renewal waits for them from 1.5 to 2.5 s, and times out.
func TestOneRenewalPassesDialLimit(t *testing.T) {
	c := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"}) // only for its empty pool
	defer c.Close()
	const never = time.Minute
	for reply, want := range map[time.Duration]int32{never: 1, time.Second: 1, 2 * time.Second: 0, 3 * time.Second: 0} {
		synctest.Test(t, func(t *testing.T) {
			defer time.Sleep(2 * never)
			ctx, s := t.Context(), new(stall)
			var sent atomic.Int32
			renew := func() {
				end := time.Now().Add(time.Second)
				ctx, cancel := context.WithDeadline(ForRenewal(ctx, end), end)
				defer cancel()
				_ = s.hook(c)(ctx, redis.NewCmd(ctx, "evalsha"), func(context.Context, redis.Cmder) error {
					if ctx.Err() == nil {
						sent.Add(1)
					}
					<-ctx.Done()
					return ctx.Err()
				})
			}
			s.aim(oldPrimary)
			go s.request(ctx, c, "evalsha", reply)
			go s.dial(ctx, "tcp", oldPrimary)
			time.Sleep(1500 * time.Millisecond)
			renew()
			go s.request(ctx, c, "evalsha", never) // must not take the renewal's turn
			time.Sleep(time.Second)
			go renew()
			go renew()
			synctest.Wait()
			if n := sent.Load(); n != want {
				t.Errorf("with a reply after %v, %d renewals have passed, want %d", reply, n, want)
			}
		})
	}
}

// A reply on another connection says nothing about the spare ones.
func TestRenewalThatTimesOutClosesSpares(t *testing.T) {
	const timeout = time.Second
	addr := testbed.Redis(t).Addr()
	for name, test := range map[string]struct {
		begins, takes time.Duration
		spares        uint32
	}{
		"answered in time":       {0, timeout / 2, 1},
		"answered late":          {0, 2 * timeout, 0},
		"repeated after its end": {2 * timeout, timeout, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := redis.NewClient(&redis.Options{Addr: addr, ReadTimeout: -2, WriteTimeout: -2}) // sockets have the real clock
			defer c.Close()
			ctx, s := t.Context(), new(stall)
			expect.NoError(t, c.Ping(ctx).Err())
			renewal := ForRenewal(ctx, time.Now().Add(timeout))
			go s.request(ctx, c, "evalsha", timeout/4)
			time.Sleep(test.begins)
			s.request(renewal, c, "evalsha", test.takes)
			time.Sleep(timeout)
			if n := c.PoolStats().IdleConns; n != test.spares {
				t.Errorf("%s: %d spare connections are left, want %d", name, n, test.spares)
			}
		})
	}
}

func TestDialLimitLeadsToIdleConnections(t *testing.T) {
	t.Parallel()
	lim := new(dialLimit)
	lim.busy.Add(1)
	c := addHooks(new(serverurl.URL), redis.NewClient(&redis.Options{Addr: testbed.Redis(t).Addr()}), lim)
	defer c.Close()
	info := func(timeout time.Duration) error {
		lim.slowAt.Store(time.Now().UnixNano())
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		_, err := c.Pipelined(ctx, func(p redis.Pipeliner) error { return p.Info(ctx).Err() })
		return err
	}
	if err := info(100 * time.Millisecond); !TimedOut(err) || c.PoolStats().Misses > 0 {
		t.Errorf("got %v after %d dials, want a timeout without any", err, c.PoolStats().Misses)
	}
	expect.NoError(t, c.Ping(t.Context()).Err())
	expect.NoError(t, info(10*time.Second))
}

// On a slow link, no reply is quick, and a busy Client needs more connections.
func TestSlowReplyEndsDialLimitForLongQueue(t *testing.T) {
	c := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"}) // only for its empty pool
	defer c.Close()
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(time.Minute)
		ctx, s := t.Context(), new(stall)
		s.aim(oldPrimary)
		go s.request(ctx, c, "eval", 2*quickReply)
		go s.dial(ctx, "tcp", oldPrimary)
		time.Sleep(quickReply)
		for range longQueue - 1 {
			go s.request(ctx, c, "evalsha", 0)
		}
		if waited := s.request(ctx, c, "evalsha", 0); waited.Truncate(time.Second) != quickReply {
			t.Errorf("the request has waited for %v, want %v", waited, quickReply)
		}
	})
}
