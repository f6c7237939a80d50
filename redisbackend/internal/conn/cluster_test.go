package conn

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/batch"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/test/redistest"
)

// A watchedContext calls look whenever somebody asks for its error.
type watchedContext struct {
	context.Context
	look func()
}

func (c watchedContext) Err() error {
	c.look()
	return c.Context.Err()
}

// Two addresses of one server stand for the old and the new primary of a shard.
func TestBatchesFollowNewPrimary(t *testing.T) {
	srv := testbed.Redis(t)
	start := func(t *testing.T) (c *Conn, old *faultproxy.Proxy, promote func()) {
		old = srv.Proxy(t)
		var primary atomic.Value
		primary.Store(old.Addr())
		client := redis.NewClusterClient(&redis.ClusterOptions{ReadTimeout: time.Hour, DialerRetries: 1, ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
			return []redis.ClusterSlot{{End: 16383, Nodes: []redis.ClusterNode{{Addr: primary.Load().(string)}}}}, nil
		}})
		c = open(t, client)
		wantCopies(t.Context(), t, c, 1)
		return c, old, func() { primary.Store(srv.Addr()) }
	}
	t.Run("before the call is queued", func(t *testing.T) {
		c, _, promote := start(t)
		old := c.shards.Primary(t.Context(), "key")
		ctx := watchedContext{t.Context(), sync.OnceFunc(func() { // Batcher.Do begins with Err
			promote()
			eventually(t, "go-redis knows the new primary", func() bool {
				c.shards.Reload()
				return c.shards.Primary(t.Context(), "key") != old
			})
			wantCopies(t.Context(), t, c, 1) // drops the lane to the old primary
		})}
		if wantCopies(ctx, t, c, 1); len(c.shards.lanes) != 1 {
			t.Errorf("%d lanes, want only that of the new primary", len(c.shards.lanes))
		}
		c.Close()
		if _, err := send(t.Context(), c); !errors.Is(err, batch.ErrClosed) {
			t.Errorf("Send after Close: %v", err)
		}
	})
	t.Run("while the Client is quiet", func(t *testing.T) {
		c, old, promote := start(t)
		<-c.shards.Reload()                               // as after a slow start
		c.shards.reloads.looks.Last().Ended = time.Time{} // for a quiet Client, the pause is over
		old.Close()
		promote()
		if _, err := send(t.Context(), c); err != nil {
			t.Error(err)
		}
	})
	t.Run("while the request is in the network", func(t *testing.T) {
		c, old, promote := start(t)
		old.CutRequests()
		promote()
		ctx, cancel := context.WithTimeout(t.Context(), maxWait)
		defer cancel()
		wantCopies(ctx, t, c, 2)
	})
}

// A primary has gone silent, and has been replaced.
func TestDirectCallsFollowNewPrimary(t *testing.T) {
	const old, promoted = "127.0.0.1:1", "127.0.0.1:2" // the hooks keep requests from them
	for idle, want := range map[time.Duration]time.Duration{0: patience + overdue, time.Second: overdue + overdue/4} {
		synctest.Test(t, func(t *testing.T) {
			var replaced atomic.Bool
			client := redis.NewClusterClient(&redis.ClusterOptions{
				ContextTimeoutEnabled: true, DisableRoutingPolicies: true,
				ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
					addr := old
					if replaced.Load() {
						addr = promoted
					}
					time.Sleep(time.Millisecond)
					return []redis.ClusterSlot{{End: 16383, Nodes: []redis.ClusterNode{{Addr: addr}}}}, nil
				},
			})
			client.OnNewNode(func(node *redis.Client) {
				node.AddHook(redistest.Hook{Command: func(ctx context.Context, cmd redis.Cmder, _ func() error) error {
					if strings.HasSuffix(old, node.Options().Addr) && replaced.Load() { // go-redis drops a loopback host
						return silentServer(ctx)
					}
					cmd.(*redis.Cmd).SetVal("0")
					return nil
				}})
			})
			c := open(t, client)
			for range 2 {
				wantCopies(t.Context(), t, c, 0)
			}
			time.Sleep(idle)
			replaced.Store(true)
			began := time.Now()
			if _, err := send(t.Context(), c); err != nil || time.Since(began) != want {
				t.Errorf("idle for %v: %v after %v, want a reply after %v", idle, err, time.Since(began), want)
			}
		})
	}
}

// The error of go-redis would not say which shard is silent, so the caller must leave before it gives up.
func TestRequestToShardOutlastsCaller(t *testing.T) {
	const addr = "127.0.0.1:1" // the hook keeps requests from it
	synctest.Test(t, func(t *testing.T) {
		c := open(t, redis.NewClusterClient(&redis.ClusterOptions{ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
			return []redis.ClusterSlot{{End: 16383, Nodes: []redis.ClusterNode{{Addr: addr}}}}, nil
		}}))
		end := time.Now().Add(overdue / 2)
		c.Client.AddHook(redistest.Hook{Command: func(ctx context.Context, _ redis.Cmder, _ func() error) error {
			if deadline, _ := ctx.Deadline(); !deadline.After(end) {
				t.Errorf("the request ends at %v, want after %v", deadline, end)
			}
			<-ctx.Done()
			return ctx.Err()
		}})
		ctx, cancel := context.WithDeadline(t.Context(), end)
		defer cancel()
		err := c.shards.run(ctx, []redisconn.Call{{Script: leadScript, Keys: []string{"key"}}})[0].Err
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "no answer from") {
			t.Errorf("got %v, want a timeout that names the primary", err)
		}
	})
}
