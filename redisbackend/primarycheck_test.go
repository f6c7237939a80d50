package redisbackend

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/internal/share"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
)

// sentinelLimit is how long a request may take before the driver turns to the Sentinels. Their own timeouts are longer.
const sentinelLimit = 500 * time.Millisecond

// A watchedSet has Sentinels that start no failover, so a test decides alone what a client can reach.
type watchedSet struct {
	*testbed.SentinelSet
	primary *redis.Client
}

func startWatchedSet(t *testing.T) watchedSet {
	set := testbed.RedisSentinel(t, testbed.Own(), testbed.DetectionTime(time.Minute))
	s := watchedSet{set, redis.NewClient(&redis.Options{Addr: set.Primary(t).Addr()})}
	t.Cleanup(func() { _ = s.primary.Close() })
	expect.NoError(t, redistest.EndQuarantine(t.Context(), s.primary, defaultPrefix))
	set.WaitReplicated(t)
	return s
}

// loseReplica leaves the primary with one of its two replicas.
func (s watchedSet) loseReplica(t *testing.T) (lost string) {
	s.Servers()[2].Kill(t)
	eventually(t, "the primary has one replica", func() bool {
		return s.primary.InfoMap(t.Context(), "replication").Item("Replication", "connected_slaves") == "1"
	})
	return s.Servers()[2].Addr()
}

// A watcher is the driver of a URL with Sentinels.
type watcher struct {
	*node
	blocked atomic.Pointer[[]string] // the addresses to which it can open no connection
	dials   atomic.Int32             // to Sentinels
	warned  chan error
}

func (w *watcher) block(addrs ...string) { w.blocked.Store(&addrs) }

// open returns a driver that has checked its server. faultproxy.Remote gives a Sentinel a second address.
func (s watchedSet) open(t *testing.T, hosts []string, params string, blocked ...string) *watcher {
	t.Helper()
	u, err := serverurl.Parse("redis+sentinel://" + strings.Join(hosts, ",") + "/" + s.MasterName() + "?" + params)
	expect.NoError(t, err)
	w := &watcher{warned: make(chan error, 10)}
	w.block(blocked...)
	u.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr != s.primary.Options().Addr {
			w.dials.Add(1)
		}
		if slices.Contains(*w.blocked.Load(), addr) {
			return nil, errors.New("no route")
		}
		return new(net.Dialer).DialContext(ctx, network, faultproxy.Local(addr))
	}
	b, err := driverFor(u)
	expect.NoError(t, err)
	t.Cleanup(func() { _ = b.Close(context.Background()) })
	w.node = &node{backend: b, raw: s.primary, t: t}
	b.OnWarning(func(err error) { w.warned <- err })
	redistest.InTime(t, sentinelLimit, func() error { return b.Check(t.Context()) })
	return w
}

// acquire repeats a request that has failed because a Sentinel was too slow.
func (w *watcher) acquire(req driver.Request) heldLock {
	w.t.Helper()
	return w.acquireLock(w.lock(req))
}

func (w *watcher) acquireLock(l *lock) heldLock {
	w.t.Helper()
	held := heldLock{lock: l}
	redistest.InTime(w.t, sentinelLimit, func() (err error) {
		held.Number, err = l.Acquire(w.t.Context())
		return err
	})
	return held
}

func wantReplaced(t *testing.T, what string, err error) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), "may have been replaced") {
		t.Fatalf("%s on a primary that may have been replaced: %v", what, err)
	}
	wantTransient(t, err)
}

// The clients start after the replica has gone, as in a partition that has lasted for long.
func TestPrimaryWithoutReplica(t *testing.T) {
	t.Parallel()
	s := startWatchedSet(t)
	t.Run("before, the Sentinels need not vote", func(t *testing.T) {
		w := s.open(t, s.Addrs()[:1], "", s.Addrs()[1:]...)
		held := w.acquire(request("first"))
		redistest.InTime(t, sentinelLimit, func() error {
			w.dials.Store(0)
			for range 20 {
				if err := held.Renew(t.Context()); err != nil {
					return err
				}
			}
			if n := w.dials.Load(); n > 0 {
				return fmt.Errorf("%d further connections to Sentinels", n)
			}
			return nil
		})
	})

	lost, all := s.loseReplica(t), s.Addrs()
	behindNAT := strings.Split(faultproxy.Remote(strings.Join(all, ",")), ",")
	for name, c := range map[string]struct {
		hosts, blocked []string
		params         string
		refused        bool
	}{
		"all Sentinels":                   {hosts: all},
		"most Sentinels":                  {hosts: all, blocked: all[:1]},
		"the URL has one":                 {hosts: all[:1]},
		"announced addresses do not work": {hosts: behindNAT, blocked: all},
		"no quarantine":                   {hosts: all[:1], blocked: all[1:], params: "quarantine=0"},

		"one Sentinel":                    {hosts: all, blocked: all[1:], refused: true},
		"only the Sentinel of the URL":    {hosts: all[:1], blocked: all[1:], refused: true},
		"one Sentinel with two addresses": {hosts: []string{all[0], behindNAT[0]}, blocked: all[1:], refused: true},
		"one Sentinel, and replica_ack":   {hosts: all[:1], blocked: all[1:], params: "replica_ack=1", refused: true},
	} {
		t.Run(name, func(t *testing.T) {
			if !c.refused {
				expect.NoError(t, s.open(t, c.hosts, c.params, c.blocked...).acquire(request(name)).Renew(t.Context()))
				return
			}
			var w *watcher
			redistest.InTime(t, sentinelLimit, func() error {
				w = s.open(t, c.hosts, c.params, c.blocked...)
				_, err := w.lock(request(testbed.Name(t))).Acquire(t.Context())
				wantReplaced(t, "Acquire", err)
				for _, text := range []string{lost, "only 1 of 3", "no route", "SENTINEL RESET"} {
					if !strings.Contains(err.Error(), text) {
						return fmt.Errorf("the error lacks %q: %v", text, err)
					}
				}
				return nil
			})
			_, err := w.lock(request(name + " again")).Acquire(t.Context())
			if wantReplaced(t, "another Acquire", err); w.exists(w.layout.Lock(name + " again")) {
				t.Error("a client that knows better has left a lock")
			}

			w.block()
			l := w.lock(request(name + " at last"))
			eventually(t, "the client goes on", func() bool { _, err := l.Acquire(t.Context()); return err == nil })
		})
	}

	t.Run("a rival's lock and its hand-over", func(t *testing.T) {
		held := s.open(t, all, "").acquire(request("queue"))
		w := s.open(t, all, "", all[1:]...)
		woken, stop, err := w.Subscribe(t.Context(), "queue")
		expect.NoError(t, err)
		defer stop()
		waiter := w.lock(request("queue"))
		_, err = waiter.Poll(t.Context())
		wantReplaced(t, "Poll", err)
		expect.NoError(t, held.Release(t.Context()))
		<-woken
		if _, ok := waiter.Granted(); ok {
			t.Error("a primary that may have been replaced has handed over a lock")
		}
	})

	t.Run("the Sentinels refuse their lists", func(t *testing.T) {
		admin := redis.NewClient(&redis.Options{Addr: all[0]})
		defer admin.Close()
		expect.NoError(t, admin.ACLSetUser(t.Context(), "app", "on", ">secret", "allchannels", "+subscribe", "+sentinel|get-master-addr-by-name").Err())
		w := s.open(t, all[:1], "sentinel_user=app&sentinel_password=secret", all[1:]...)
		w.acquire(request("no lists"))
		if err := <-w.warned; !strings.Contains(err.Error(), "+sentinel|replicas") {
			t.Errorf("the warning names no cure: %v", err)
		}
	})
}

// A holder needs no Sentinel while the replicas follow its primary, and stops when one of them has gone too.
func TestHolderLosesSentinelsAndReplica(t *testing.T) {
	t.Parallel()
	ctx, s := t.Context(), startWatchedSet(t)
	const patience = 5 * time.Second
	w := s.open(t, s.Addrs()[:1], "quarantine=15s")
	exclusive, shared := w.acquire(request("exclusive")), w.acquireLock(w.NewSharedLock(request("shared"), share.Unlimited).(*lock))
	w.block(s.Addrs()...)
	expect.NoError(t, errors.Join(w.renew(exclusive, shared)...))

	s.loseReplica(t)
	for end := time.Now().Add(patience); ; time.Sleep(20 * time.Millisecond) {
		if overdue := time.Now().After(end); exclusive.Renew(ctx) != nil {
			break
		} else if overdue {
			t.Fatalf("a renewal still counts %v after the replica has gone", patience)
		}
	}
	for _, l := range []driver.Lock{exclusive.lock, shared.lock} {
		wantReplaced(t, "Renew", l.Renew(ctx))
		wantReplaced(t, "the read of a fixed lease", w.ReadAll(ctx, []string{l.(*lock).Name})[0].Err)
		expect.NoError(t, l.Release(ctx))
	}
}
