package redlockbackend

import (
	"encoding"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
)

// argHook returns a hook that calls visit with each argument of a command, before that is sent.
func argHook(visit func(arg any)) redis.Hook {
	return redistest.BeforeEach(func(cmd redis.Cmder) {
		for _, arg := range cmd.Args() {
			visit(arg)
		}
	})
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

// All connections are closed while the lock is held, and each node loses its first reply to the release.
func TestLossIsReportedAfterIdleTimeout(t *testing.T) {
	for _, retries := range []int{-1, 3} {
		for lost, want := range []error{nil, nil, driver.ErrNotHeld, driver.ErrNotHeld} {
			redistest.InTime(t, time.Second, func() error { // the limit of a precheck
				r, proxies := openProxied(t, 3, nil, redistest.HideSocket, func(o *redis.Options) {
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
						if arg == h.keys.hints && !failed.Swap(true) { // only a release names the channel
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
					return fmt.Errorf("%d retries, lost on %d nodes: Release = %v, want %v; %d nodes have the lock", retries, lost, err, want, left)
				}
				return nil
			})
		}
	}
}
