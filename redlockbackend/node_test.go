package redlockbackend

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
)

// Renew and Release of a former holder send one script to each node, so nothing can come between the
// comparison of the owner and the change.
func TestFormerHolderChangesNothing(t *testing.T) {
	t.Parallel()
	r, ctx := openNodes(t, 2), t.Context()
	former := r.mustAcquireOnAll("n")
	former.acquired = time.Time{} // the release of an old lock would begin with a precheck
	r.deleteKey(0, "n")
	r.deleteKey(1, "n")
	req := request("n")
	req.TTL = ttl * 2 / 3
	began := time.Now()
	r.peer().mustAcquire(req)

	sent := make(commandLog, 100)
	r.nodes[0].Client.AddHook(redistest.BeforeEach(func(cmd redis.Cmder) { sent <- cmd.Name() }))
	for what, call := range map[string]func(context.Context) error{"Renew": former.Renew, "Release": former.Release} {
		if err := call(ctx); !errors.Is(err, driver.ErrNotHeld) {
			t.Errorf("%s: %v, want ErrNotHeld", what, err)
		}
		r.group.Wait()
		if got := sent.take(); got != "evalsha" && got != "evalsha eval" {
			t.Errorf("%s has sent %q, want one script", what, got)
		}
		for i, node := range r.raw {
			left := node.PTTL(ctx, r.layout.Lock("n")).Val()
			if left > req.TTL || left < req.TTL-time.Since(began)-2*time.Millisecond {
				t.Errorf("after %s, the next holder's key on node %d expires in %v, want %v", what, i+1, left, req.TTL)
			}
		}
		if n := r.countNodes("n", req.Owner); n != 2 {
			t.Errorf("after %s, the next holder has %d nodes", what, n)
		}
	}
}

// A commandLog receives the names of all commands.
type commandLog chan string

func (l commandLog) take() string {
	var names []string
	for len(l) > 0 {
		names = append(names, <-l)
	}
	return strings.Join(names, " ")
}

// The test is not parallel, since it flushes the scripts of shared servers.
func TestScriptFlush(t *testing.T) {
	r := openNodes(t, 2)
	r.warmUp()
	flush := func() {
		t.Helper()
		for _, node := range r.raw {
			if err := node.ScriptFlush(t.Context()).Err(); err != nil {
				t.Fatal(err)
			}
		}
	}
	for range 2 {
		flush()
		l := r.lock(request("n"))
		if _, err := l.Acquire(t.Context()); err != nil {
			t.Fatal(err)
		}
		flush()
		if err := l.Renew(t.Context()); err != nil {
			t.Error(err)
		}
		flush()
		r.mustRelease(l)
	}
}

// A node that has become a replica neither grants nor refuses.
func TestReplicaHasNoVote(t *testing.T) {
	t.Parallel()
	s := testbed.RedisNodes(t, 3, testbed.Own())
	r, ctx := open(t, s, testbed.Addrs(s), nil, noRetries), t.Context()
	g := r.mustAcquireOnAll("n")
	primary := s[2].Proxy(t)
	primary.Refuse()
	demote := func(i int) {
		t.Helper()
		host, port, _ := net.SplitHostPort(primary.Addr())
		if err := r.raw[i].Do(ctx, "REPLICAOF", host, port).Err(); err != nil {
			t.Fatal(err)
		}
	}

	demote(0)
	if err := g.Renew(ctx); err != nil {
		t.Errorf("renewal with one replica: %v", err)
	}
	r.mustRelease(r.mustAcquire(request("other")))

	demote(1)
	_, err := r.lock(request("free")).Acquire(ctx)
	for what, err := range map[string]error{"Acquire": err, "Renew": g.Renew(ctx)} {
		if q := wantQuorum(t, err, false); q.Agreed > 1 || q.Held != 0 || !strings.Contains(err.Error(), "READONLY") {
			t.Errorf("%s with two replicas: %v", what, err)
		}
	}
}

// No call waits until go-redis has given up on a node that refuses connections.
func TestRetriesOfDeadNodeDelayNothing(t *testing.T) {
	t.Parallel()
	s := testbed.RedisNodes(t, 3)
	dead := s[0].Proxy(t)
	dead.Refuse()
	r := open(t, s, []string{dead.Addr(), s[1].Addr(), s[2].Addr()}, &Options{NodeTimeout: forever}, func(o *redis.Options) {
		o.MinRetryBackoff, o.MaxRetryBackoff = forever, forever
	})
	r.useWithoutWait()
}

// A node without memory refuses SET NX even if the key exists.
func TestFullNodeNamesTheHolder(t *testing.T) {
	t.Parallel()
	s := testbed.RedisNodes(t, 1, testbed.Own())
	r := open(t, s, testbed.Addrs(s), nil)
	r.mustAcquire(request("held"))
	if err := r.raw[0].ConfigSet(t.Context(), "maxmemory", "1").Err(); err != nil {
		t.Fatal(err)
	}
	r.wantRefused(r.lock(waiting("held")))
	_, err := r.lock(request("free")).Acquire(t.Context())
	if q := wantQuorum(t, err, false); !strings.Contains(q.Error(), "OOM") {
		t.Errorf("Acquire of a free lock: %v", err)
	}
}

// The lock has a bare majority. One of its nodes returns, but the PING that would show that is lost.
func TestRenewalReachesSuspendedNode(t *testing.T) {
	t.Parallel()
	r, ps := openProxied(t, 3, nil)
	var pinged atomic.Bool
	r.nodes[2].Client.AddHook(redistest.BeforeEach(func(cmd redis.Cmder) {
		if cmd.Name() == "ping" {
			pinged.Store(true)
			<-t.Context().Done()
		}
	}))
	r.warmUp()
	r.occupy(0, "n")
	l := r.mustAcquire(request("n"))
	ps[2].Refuse()
	ps[2].Reset()
	eventually(t, "the node is suspended", func() bool { return l.Renew(t.Context()) != nil && r.check() == nil && pinged.Load() })
	ps[2].Heal()
	eventually(t, "the lock is renewed", func() bool { return l.Renew(t.Context()) == nil })
}
