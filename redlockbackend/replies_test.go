package redlockbackend

import (
	"context"
	"io"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

func TestSpoiledReplies(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	addrs := testbed.Addrs(testbed.RedisNodes(t, 3))
	redistest.AwaitAge(t, addrs...)
	redistest.SpoilReplies(t, addrs, func(clients []redis.UniversalClient, prefix string) (redistest.Driver, error) {
		return newBackend(clients, &Options{Prefix: prefix, NodeTimeout: ttl})
	})
}

// A server with two addresses must not get two votes because the reply with its run_id is missing.
func TestSameServerWithSpoiledInfo(t *testing.T) {
	s := testbed.Redis(t)
	for _, hook := range []*spoiledInfo{{nth: 1}, {nth: 2}, {nth: 1, err: io.EOF}, {nth: 2, err: io.EOF}} {
		r := open(t, nil, []string{s.Addr(), s.Proxy(t).Addr()}, nil)
		r.nodes[1].Client.AddHook(redistest.Hook{Command: hook.command})
		if r.check() == nil {
			t.Errorf("Check succeeded after INFO number %d had no reply and the error %v", hook.nth, hook.err)
		}
	}
}

// spoiledInfo is a hook that returns err for the nth INFO, and does not send it.
type spoiledInfo struct {
	nth  int32
	err  error
	seen atomic.Int32
}

func (h *spoiledInfo) command(_ context.Context, cmd redis.Cmder, send func() error) error {
	if cmd.Name() == "info" && h.seen.Add(1) == h.nth {
		return h.err
	}
	return send()
}

func TestShortPubSubReplies(t *testing.T) {
	for _, kind := range []string{"subscribe", "message"} {
		t.Run(kind, func(t *testing.T) {
			var short atomic.Int32
			short.Store(1)
			s := testbed.RedisNodes(t, 3)
			r := open(t, s, testbed.Addrs(s), nil, redistest.ShortenMessages(kind, &short))
			released := r.mustSubscribe("n")
			eventually(t, "a reply was spoiled", func() bool { r.acquireAndRelease("n"); return short.Load() < 0 })
			for len(released) > 0 {
				<-released
			}
			eventually(t, "notifications still arrive", func() bool { r.acquireAndRelease("n"); return len(released) > 0 })
		})
	}
}
