package redlockbackend

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/lib/batch"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/redisnode"
	"example.com/distlock/internal/test/redistest"
)

func (r *testDriver) endQuarantine() {
	r.t.Helper()
	for _, c := range r.raw {
		if err := redistest.EndQuarantine(r.t.Context(), c, r.opt.Prefix); err != nil {
			r.t.Fatal(err)
		}
	}
}

// The holder has two of three nodes, and one of them forgets that.
func TestQuarantine(t *testing.T) {
	t.Parallel()
	s := testbed.RedisNodes(t, 3, testbed.Own())
	r := open(t, s, addrs(s), &Options{Quarantine: time.Hour})
	r.warmUp()
	_, err := r.lock(request("n")).Acquire(t.Context())
	if _, ok := errors.AsType[*redisnode.QuarantineError](err); !ok {
		t.Fatalf("Acquire on new nodes: %v", err)
	}
	r.endQuarantine()
	first := r.mustAcquireOnAll("n")
	r.deleteKey(2, "n")
	s[1].Restart(t, false)

	for _, rival := range []*testDriver{r, open(t, s, addrs(s), &r.opt)} { // the second knows nothing of the past
		if _, err := rival.lock(request("n")).Acquire(t.Context()); err == nil {
			t.Fatal("two holders at once")
		}
		eventually(t, "the quarantine has begun in all buckets", func() bool {
			return r.raw[1].Exists(t.Context(), r.layout.Server(redisnode.Buckets-1)).Val() == 1
		})
	}
	other := r.mustAcquire(request("other"))
	if r.value(1, "other").Owner != "" {
		t.Error("the node has voted in quarantine")
	}
	s[0].Restart(t, true)
	eventually(t, "a node in quarantine renews a lock", func() bool { return other.Renew(t.Context()) == nil })

	r.deleteKey(0, "n") // as if it had expired
	r.endQuarantine()
	if next := r.mustAcquire(request("n")); next.Number <= first.Number {
		t.Errorf("tokens out of order: %d after %d", next.Number, first.Number)
	}
}

// The first calls after a restart share a pipeline, whose Witness gives them an error.
func TestQuarantineBeginsUnderLoad(t *testing.T) {
	t.Parallel()
	s := testbed.RedisNodes(t, 1, testbed.Own())
	r := open(t, s, addrs(s), &Options{Quarantine: time.Hour})
	r.endQuarantine()
	r.warmUp()
	n := r.nodes[0]
	n.calls.Close()
	n.calls = batch.New(1, 256, func(ctx context.Context, calls []redisconn.Call) []redisconn.Reply {
		return n.runAll(ctx, slices.Repeat(calls, 3)...)[:len(calls)]
	})
	r.mustRelease(r.mustAcquire(request("n")))
	s[0].Restart(t, false)
	if _, err := r.lock(request("n")).Acquire(t.Context()); err == nil {
		t.Fatal("the node has voted after its restart")
	}
	eventually(t, "the quarantine has begun in all buckets", func() bool {
		return r.raw[0].Exists(t.Context(), r.layout.Server(redisnode.Buckets-1)).Val() == 1
	})
}

func TestQuarantineLimitsTTL(t *testing.T) {
	clients := newClients(addrs(testbed.RedisNodes(t, 1)))
	defer closeAll(clients)
	for _, q := range []time.Duration{-1, time.Millisecond, 29 * time.Second} {
		if _, err := New(clients, &Options{Quarantine: q}); !errors.Is(err, distlock.ErrInvalid) || !strings.Contains(err.Error(), "Options.Quarantine") {
			t.Errorf("Quarantine %v with the default TTL: %v", q, err)
		}
	}
}
