package redlockbackend

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/redlockbackend/internal/conn"
)

// together sends a call for each lock to the first node, in one request.
func (r *testDriver) together(locks []*lock, call func(*lock) redisconn.Call) (replies []string) {
	var calls []redisconn.Call
	for _, l := range locks {
		calls = append(calls, call(l))
	}
	for _, reply := range new(conn.Voters).Run(r.t.Context(), r.nodes[0], calls...) {
		v, err := parseVote(reply)
		switch {
		case reply.Err != nil:
			replies = append(replies, strings.Fields(reply.Err.Error())[0])
		case err == nil:
			replies = append(replies, v.verdict)
		default:
			replies = append(replies, fmt.Sprint(reply.Value))
		}
	}
	return replies
}

func (r *testDriver) wantAcquired(locks []*lock, want ...string) {
	r.t.Helper()
	// A node accepts a number within 2 s of its time, and quick_acquire.lua one within 1 s. A lead allows for delays.
	proposal := func() uint64 { return uint64(time.Now().Add(500*time.Millisecond).UnixMicro() / 10) }
	got := r.together(locks, func(l *lock) redisconn.Call {
		l.try++
		return l.acquireCall(r.nodes[0], l.acquireArgs(l.try, proposal(), queueMode{}), &redisconn.Sends{})
	})
	if !slices.Equal(got, want) {
		r.t.Fatalf("the node's votes are %q, want %q", got, want)
	}
}

func (r *testDriver) wantReleased(locks []*lock, want ...string) {
	r.t.Helper()
	got := r.together(locks, func(l *lock) redisconn.Call {
		return l.releaseCall(r.nodes[0], l.try, nodeRelease{sends: &redisconn.Sends{}, granted: true})
	})
	if !slices.Equal(got, want) {
		r.t.Errorf("the replies to the releases are %q, want %q", got, want)
	}
}

// merging returns a lock for each name, whose calls may be merged.
func (r *testDriver) merging(names ...string) (locks []*lock) {
	for _, name := range names {
		r.clocks[0][redisnode.Bucket(name)].Store(true)
		locks = append(locks, r.lock(request(name)))
	}
	return locks
}

func TestMergedCallsKeepTheirResults(t *testing.T) {
	t.Parallel()
	s, ctx := testbed.RedisNodes(t, 1, testbed.Own()), t.Context()
	r := open(t, s, testbed.Addrs(s), nil)
	for _, name := range []string{"a", "b", "held"} {
		r.mustRelease(r.mustAcquire(request(name)))
	}
	r.occupy(0, "held")
	locks := r.merging("a", "b", "held")
	r.wantAcquired(locks, "accepted", "accepted", "held") // the node learns the scripts
	r.wantReleased(locks, "1", "1", "0")

	var scripts int
	r.nodes[0].Client.AddHook(redistest.Hook{Pipeline: func(_ context.Context, cmds []redis.Cmder, send func() error) error {
		scripts += len(cmds) - 1 // without the one for the run_id
		return send()
	}})
	r.wantAcquired(locks, "accepted", "accepted", "held")
	if r.wantReleased(locks, "1", "1", "0"); scripts != 2 {
		t.Errorf("the node has run %d scripts, want 2", scripts)
	}

	expect.NoError(t, r.raw[0].ConfigSet(ctx, "maxmemory", "1").Err())
	r.wantAcquired(locks[:2], "OOM", "OOM")
}

// The request is valid in every other way: the lock is free, and the number is new.
func TestRequestAfterItsReleaseIsDead(t *testing.T) {
	t.Parallel()
	r := openNodes(t, 1)
	r.warmUp()
	locks := r.merging("late")
	r.together(locks, func(l *lock) redisconn.Call {
		return l.releaseCall(r.nodes[0], 1, nodeRelease{sends: &redisconn.Sends{TTL: ttl, Before: true}})
	})
	r.wantAcquired(locks, "dead")
}

// Each merged call would cost its whole request another round trip.
func TestCallsToEmptiedNodeStayApart(t *testing.T) {
	t.Parallel()
	s := testbed.RedisNodes(t, 1, testbed.Own())
	r := open(t, s, testbed.Addrs(s), &Options{Quarantine: time.Hour})
	expect.NoError(t, redistest.EndQuarantine(t.Context(), r.raw[0], r.opt.Prefix))
	merges := func(name string) bool { return r.lock(request(name)).acquireCall(r.nodes[0], nil, nil).Mergeable }
	r.mustAcquire(request("a"))
	r.mustAcquire(request("b"))
	if !merges("b") || merges("new") {
		t.Errorf("calls are merged in a used bucket: %t, and in a new one: %t", merges("b"), merges("new"))
	}
	expect.NoError(t, r.raw[0].FlushAll(t.Context()).Err())
	if _, err := r.lock(request("a")).Acquire(t.Context()); err == nil || merges("b") {
		t.Errorf("after a flush, Acquire returns %v, and calls are merged: %t", err, merges("b"))
	}
}

// Some proxies send a script to the server of its first key, and do not look at the others. Two
// databases stand for the servers here.
func TestMergedCallsBehindShardingProxy(t *testing.T) {
	t.Parallel()
	r := openNodes(t, 1)
	other := redis.NewClient(&redis.Options{Addr: r.addrs()[0], DB: 1})
	defer other.Close()
	r.mustRelease(r.mustAcquire(request("here")))
	r.nodes[0].Client.AddHook(redistest.Route(func(key string) *redis.Client {
		if key == r.layout.Lock("there") {
			return other
		}
		return r.raw[0]
	}))
	rival := r.mustAcquire(request("there"))
	locks := r.merging("here", "there")
	r.wantAcquired(locks, "accepted", "held")
	r.wantReleased([]*lock{locks[0], rival.lock}, "1", "1")
}
