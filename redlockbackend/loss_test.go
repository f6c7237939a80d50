package redlockbackend

import (
	"context"
	"encoding"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
)

// An argHook is called with each argument of a command, before that is sent.
type argHook func(arg any)

func (h argHook) visit(cmds ...redis.Cmder) {
	for _, cmd := range cmds {
		for _, arg := range cmd.Args() {
			h(arg)
		}
	}
}

func (h argHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h argHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error { h.visit(cmd); return next(ctx, cmd) }
}

func (h argHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error { h.visit(cmds...); return next(ctx, cmds) }
}

func TestLossIsReportedIfOthersMarshal(t *testing.T) {
	r, name := openNodes(t, 3), testbed.Name(t)
	h := r.mustAcquireOnAll(name)
	for i, n := range r.nodes {
		r.deleteKey(i, name)
		n.Client.AddHook(argHook(func(arg any) {
			if m, ok := arg.(encoding.BinaryMarshaler); ok {
				_, _ = m.MarshalBinary()
			}
		}))
	}
	if err := h.Release(t.Context()); !errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("release of a lost lock: %v, want ErrNotHeld", err)
	}
}

// hideSocket keeps go-redis from seeing that an idle connection was closed, as TLS does.
func hideSocket(o *redis.Options) {
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		return struct{ net.Conn }{conn}, err
	}
}

// All connections are closed while the lock is held, and each node loses its first reply to the release.
func TestLossIsReportedAfterIdleTimeout(t *testing.T) {
	for _, retries := range []int{-1, 3} {
		for lost, want := range []error{nil, nil, driver.ErrNotHeld, driver.ErrNotHeld} {
			r, proxies := openProxied(t, 3, nil, hideSocket, readTimeout(ttl), func(o *redis.Options) {
				o.MaxRetries, o.PoolSize, o.PipelinePoolSize = retries, 1, -1
			})
			name := testbed.Name(t)
			h := r.mustAcquireOnAll(name)
			h.acquired = h.acquired.Add(-time.Second)
			for i, proxy := range proxies {
				if i < lost {
					r.deleteKey(i, name)
				}
				var failed atomic.Bool
				r.nodes[i].Client.AddHook(argHook(func(arg any) {
					if arg == releaseScript.Hash() && !failed.Swap(true) {
						proxy.FailReplies(1)
					}
				}))
				proxy.Reset()
			}
			var err error
			eventually(t, "the release is answered", func() bool {
				err = h.Release(t.Context())
				return err == nil || errors.Is(err, driver.ErrNotHeld)
			})
			if left := r.countNodes(name, ""); !errors.Is(err, want) || left > 1 {
				t.Errorf("%d retries, lost on %d nodes: Release = %v, want %v; %d nodes have the lock", retries, lost, err, want, left)
			}
		}
	}
}
