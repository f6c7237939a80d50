package redisbackend

import (
	"context"
	"crypto/rand"
	"encoding"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/redisbackend/internal/conn"
)

func marshalArgs(cmd redis.Cmder) {
	for _, arg := range cmd.Args() {
		if m, ok := arg.(encoding.BinaryMarshaler); ok {
			_, _ = m.MarshalBinary()
		}
	}
}

// An AutoPipeliner and a hook marshal arguments without sending them.
func TestLossIsReportedIfOthersMarshal(t *testing.T) {
	for name, wrap := range map[string]func(*redis.Client) (redis.UniversalClient, error){
		"AutoPipeliner": func(c *redis.Client) (redis.UniversalClient, error) { return c.AutoPipeline() },
		"hook":          func(c *redis.Client) (redis.UniversalClient, error) { c.AddHook(hook(marshalArgs)); return c, nil },
	} {
		t.Run(name, func(t *testing.T) {
			srv := testbed.Redis(t)
			n, proxy := open(t, srv.Addr(), nil), srv.Proxy(t)
			plain := redis.NewClient(&redis.Options{Addr: proxy.Addr()})
			t.Cleanup(func() { _ = plain.Close() })
			c, err := wrap(plain)
			if err != nil {
				t.Fatal(err)
			}
			client := newClient(t, c, &n.opt)
			for kind, opts := range map[string][]distlock.LockOption{"exclusive": nil, "shared": {distlock.Shared()}} {
				lock := mustLock(t, client, kind, opts...)
				owner := n.value(kind).Owner
				n.raw.Del(t.Context(), n.layout.Lock(kind))
				if err := lock.Unlock(); !errors.Is(err, distlock.ErrLost) {
					t.Errorf("Unlock of a lost %s lock: %v, want ErrLost", kind, err)
				}
				if n.exists(n.layout.Dead(kind, owner)) {
					t.Errorf("the %s lock has left a tombstone, although no request was repeated", kind)
				}
				lock = mustLock(t, client, kind, opts...)
				proxy.FailReplies(1)
				if err := lock.Unlock(); err != nil {
					t.Errorf("Unlock of a %s lock after a lost reply: %v", kind, err)
				}
			}
		})
	}
}

// acquireOld acquires a lock, as if a second ago.
func (n *node) acquireOld(l driver.Lock) heldLock {
	n.t.Helper()
	h := n.acquireLock(l.(*lock))
	h.acquired -= time.Second
	return h
}

// releaseUntilAnswered repeats Release as distlock does.
func releaseUntilAnswered(t *testing.T, l driver.Lock) (err error) {
	t.Helper()
	eventually(t, "the release is answered", func() bool {
		err = l.Release(t.Context())
		return err == nil || errors.Is(err, driver.ErrNotHeld)
	})
	return err
}

func TestLossIsReportedAfterIdleTimeout(t *testing.T) {
	srv := testbed.Redis(t)
	direct, proxy := open(t, srv.Addr(), nil), srv.Proxy(t)
	for _, retries := range []int{-1, 3} {
		n := open(t, proxy.Addr(), &direct.opt, redistest.HideSocket, func(o *redis.Options) { o.MaxRetries = retries })
		loseReply := false // of the next release
		n.conn.Client.AddHook(hook(func(cmd redis.Cmder) {
			if loseReply && (cmd.Args()[1] == releaseScript.Hash() || cmd.Args()[1] == sharedReleaseScript.Hash()) {
				loseReply = false
				proxy.FailReplies(1)
			}
		}))
		for _, c := range []struct {
			want      error
			loseReply bool
		}{{nil, false}, {nil, true}, {driver.ErrNotHeld, false}, {driver.ErrNotHeld, true}} {
			for _, newLock := range []func() driver.Lock{
				func() driver.Lock { return n.NewLock(request("exclusive")) },
				func() driver.Lock { return n.NewSharedLock(request("shared"), 2) },
			} {
				redistest.InTime(t, time.Second, func() error { // the limit of a precheck
					h := n.acquireOld(newLock())
					if c.want != nil {
						direct.raw.Del(t.Context(), h.key())
					}
					proxy.Reset()
					loseReply = c.loseReply
					if err := releaseUntilAnswered(t, h); !errors.Is(err, c.want) || direct.exists(h.key()) {
						return fmt.Errorf("%s lock, %d retries, reply lost: %t: Release = %v, want %v and no key", h.Name, retries, c.loseReply, err, c.want)
					}
					return nil
				})
			}
		}
	}
}

func TestReleaseFollowsUnansweredPrecheck(t *testing.T) {
	t.Parallel()
	n := open(t, testbed.Redis(t).Addr(), nil)
	h := n.acquireOld(n.NewLock(request("n")))
	precheck := h.extendCall(redisnode.PrecheckTTL, false).Script.Hash()
	n.conn.Client.AddHook(redistest.BeforeEach(func(cmd redis.Cmder) {
		if cmd.Name() == "evalsha" && cmd.Args()[1] == precheck {
			<-t.Context().Done()
		}
	}))
	ctx, cancel := context.WithTimeout(t.Context(), maxWait)
	defer cancel()
	if err := h.Release(ctx); err != nil || n.exists(h.key()) {
		t.Errorf("Release = %v, want nil and no key", err)
	}
}

// extend.lua cannot make several calls.
func TestRenewalsAreNotMerged(t *testing.T) {
	n := open(t, testbed.Redis(t).Addr(), nil)
	n.conn.SetTopology(conn.Topology{Single: true})
	held, free := n.acquire(request("held")), n.lock(request("free"))
	r := n.conn.SendBatch(t.Context(), []*conn.Call{{Call: held.extendCall(ttl, false)}, {Call: free.extendCall(ttl, false)}})
	if confirmed(r[0]) != nil || !errors.Is(confirmed(r[1]), driver.ErrNotHeld) {
		t.Errorf("replies are %v, want 1 and 0", r)
	}
}

func TestConcurrentPrechecksWithClusterClient(t *testing.T) {
	proxy := testbed.Redis(t).Proxy(t)
	n := (&cluster{t: t}).openWith(oneShard(t, proxy.Addr()), "t-"+rand.Text())
	held := make([]heldLock, 20)
	for i := range held {
		held[i] = n.acquireOld(n.NewLock(request(strconv.Itoa(i))))
	}
	proxy.Delay(10 * time.Millisecond) // so that the calls overlap
	var wg sync.WaitGroup
	for _, h := range held {
		wg.Go(func() {
			if err := h.Release(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
}
