package redisconn

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/lib/serverurl"
	"example.com/distlock/internal/test/expect"
)

const (
	oldPrimary, newPrimary = "old:1", "new:1"
	longHandshake          = dialTimeout + handshakeGrace
)

// A stall is a gate whose servers accept connections, but answer no handshake.
type stall struct {
	gate
	dials Dials
}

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
	_, _ = newDialer(u, &redis.Options{DialTimeout: dialTimeout, TLSConfig: new(tls.Config)}, &s.gate)(ctx, network, address) // always fails
	return time.Since(began)
}

// request returns how long a request waits at the gate. Its reply then takes the given time.
func (s *stall) request(ctx context.Context, c *redis.Client, command string, takes time.Duration) time.Duration {
	began := time.Now()
	_ = s.hook(s.dials.Watch(new(serverurl.URL)), c)(ctx, redis.NewCmd(ctx, command), func(context.Context, redis.Cmder) error {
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
		s.dial(t.Context(), NoNetwork, oldPrimary)
		want(t.Context(), "the primary", oldPrimary, longHandshake)
		want(t.Context(), "a Sentinel", "sentinel:1", dialTimeout)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		want(ctx, "a canceled dial", oldPrimary, time.Second)
		synctest.Wait() // the earlier handshakes have read locate
		s.locate = func(ctx context.Context) { s.dial(ctx, NoNetwork, newPrimary) }
		want(t.Context(), "a replaced primary", oldPrimary, dialTimeout)
	})
}

// A request and a handshake begin together. Two seconds later, another request finds no idle connection.
func TestGate(t *testing.T) {
	c := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"}) // only for its empty pool
	defer c.Close()
	const later, never = 2 * time.Second, time.Minute
	for name, test := range map[string]struct {
		reply            time.Duration // to the first request
		command, primary string
		renewal          time.Duration // when one that now times out began; 0 for none
		passes           time.Duration // in whole seconds
	}{
		"silence":               {never, "evalsha", oldPrimary, 0, maxClosed},
		"silence, INFO":         {never, "info", oldPrimary, 0, maxClosed},
		"silence, login":        {never, "hello", oldPrimary, 0, later},
		"silence, new primary":  {never, "evalsha", newPrimary, 0, later},
		"silence, late renewal": {never, "evalsha", oldPrimary, quickReply / 2, later},
		"slow, late renewal":    {quickReply, "evalsha", oldPrimary, quickReply / 2, longHandshake},
		"slow, then silence":    {quickReply, "evalsha", oldPrimary, quickReply + 1, later},
		"slow":                  {quickReply, "evalsha", oldPrimary, 0, longHandshake},
		"quick":                 {quickReply - 1, "evalsha", oldPrimary, 0, later},
	} {
		synctest.Test(t, func(t *testing.T) {
			defer time.Sleep(never)
			ctx, s := t.Context(), new(stall)
			s.dial(ctx, NoNetwork, oldPrimary)
			go s.request(ctx, c, "evalsha", test.reply)
			go s.dial(ctx, "tcp", oldPrimary)
			time.Sleep(later)
			s.dial(ctx, NoNetwork, test.primary)
			if test.renewal > 0 {
				s.dials.RenewalTimedOut(c, time.Now().Add(test.renewal-later))
			}
			if passed := later + s.request(ctx, c, test.command, 0); passed.Truncate(time.Second) != test.passes {
				t.Errorf("%s: the request passes at %v, want %v", name, passed, test.passes)
			}
		})
	}
}

func TestClosedGateLeadsToIdleConnections(t *testing.T) {
	t.Parallel()
	g := new(gate)
	g.busy.Add(1)
	c := addHooks(&serverurl.URL{TLS: new(tls.Config)}, redis.NewClient(&redis.Options{Addr: testbed.Redis(t).Addr()}), g)
	defer c.Close()
	info := func(timeout time.Duration) error {
		g.closedAt.Store(time.Now().UnixNano())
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
func TestSlowReplyOpensGateForLongQueue(t *testing.T) {
	c := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"}) // only for its empty pool
	defer c.Close()
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(time.Minute)
		ctx, s := t.Context(), new(stall)
		s.dial(ctx, NoNetwork, oldPrimary)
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
