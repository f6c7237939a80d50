package redisbackend

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/expect"
)

// In these tests, DEL stands for an eviction. The deployment tests fill a server.

func evicting(t *testing.T, policy string) *site {
	return &site{Server: testbed.Redis(t, testbed.Own(), testbed.RedisArgs("--maxmemory-policy", policy)), t: t, editor: dayOld}
}

// evict removes all keys that the volatile policies may evict.
func (n *node) evict() {
	for _, key := range n.raw.Keys(n.t.Context(), n.opt.Prefix+":*").Val() {
		if n.pttl(key) > 0 {
			n.raw.Del(n.t.Context(), key)
		}
	}
}

// copied returns the fields of the hash of copies, except the one that it always has.
func (n *node) copied() []string {
	return slices.DeleteFunc(n.raw.HKeys(n.t.Context(), n.layout.Copies(0)).Val(), func(field string) bool { return field == "" })
}

// Whichever keys are evicted, and whenever, all calls answer as on a server that evicts none.
func TestRandomEvictions(t *testing.T) {
	t.Parallel()
	ctx, n := t.Context(), evicting(t, "volatile-lru").open(Options{})
	rounds := 0
	rapid.Check(t, func(r *rapid.T) {
		rounds++
		name, held, marked := fmt.Sprint("n", rounds), map[uint64]*lock{}, false
		some := func(r *rapid.T) (uint64, *lock) {
			if len(held) == 0 {
				r.Skip("nobody holds the lock")
			}
			number := rapid.SampledFrom(slices.Sorted(maps.Keys(held))).Draw(r, "holder")
			return number, held[number]
		}
		must := func(r *rapid.T, err error) {
			if err != nil {
				r.Fatal(err)
			}
		}
		r.Repeat(map[string]func(*rapid.T){
			"evict": func(r *rapid.T) {
				l := n.layout
				keys := rapid.SampledFrom([]string{l.Lock(name), l.Sharers(name), l.Expiries(name), l.Done(name)})
				n.raw.Del(ctx, rapid.SliceOfN(keys, 1, 4).Draw(r, "keys")...)
			},
			"acquire": func(r *rapid.T) {
				req, shared := request(name), rapid.Bool().Draw(r, "shared")
				req.Owner = rapid.SampledFrom([]string{"-", "A", "z"}).Draw(r, "initial") + req.Owner[1:]
				req.TTL, req.Metadata = time.Duration(rapid.IntRange(10, 12).Draw(r, "minutes"))*time.Minute, "a \"b\"\n/ü\x00"
				l, free := n.lock(req), len(held) == 0
				if shared {
					l = n.NewSharedLock(req, 3).(*lock)
					free = len(held) < 3 && !slices.ContainsFunc(slices.Collect(maps.Values(held)), func(o *lock) bool { return !o.shared() })
				}
				number, err := l.Acquire(ctx)
				if free != (err == nil) || !free && !errors.Is(err, driver.ErrHeld) {
					r.Fatalf("Acquire beside %d holders: %v", len(held), err)
				}
				if free {
					held[number] = l
				}
			},
			"renew": func(r *rapid.T) { _, l := some(r); must(r, l.Renew(ctx)) },
			"release": func(r *rapid.T) {
				number, l := some(r)
				must(r, l.Release(ctx))
				delete(held, number)
			},
			"force": func(r *rapid.T) {
				number, l := some(r)
				must(r, n.Remove(ctx, name, number))
				if delete(held, number); !errors.Is(l.Renew(ctx), driver.ErrNotHeld) {
					r.Fatal("the lock is back")
				}
			},
			"inspect": func(r *rapid.T) {
				holders, err := n.Holders(ctx, name)
				if must(r, err); len(holders) != len(held) || slices.ContainsFunc(holders, func(h driver.Info) bool { return h.Metadata != held[h.Number].Metadata }) {
					r.Fatalf("Holders = %v, want %d", holders, len(held))
				}
			},
			"mark": func(r *rapid.T) {
				_, l := some(r)
				if l.shared() {
					r.Skip("a sharer sets no mark")
				}
				if got, err := l.Marked(ctx); got != marked || err != nil {
					r.Fatalf("Marked = %t, %v", got, err)
				}
				must(r, l.Mark(ctx, time.Hour))
				marked = true
			},
			"forget": func(r *rapid.T) {
				if found, err := n.Forget(ctx, name); found != marked || err != nil {
					r.Fatalf("Forget = %t, %v", found, err)
				}
				marked = false
			},
		})
		for _, l := range held {
			must(r, l.Release(ctx))
		}
		_, err := n.Forget(ctx, name)
		if must(r, err); slices.ContainsFunc(n.copied(), func(field string) bool { return strings.HasSuffix(field, ":"+name) }) {
			r.Fatalf("copies are left: %q", n.copied())
		}
	})
}

func TestListsFindEvictedKeys(t *testing.T) {
	t.Parallel()
	n := evicting(t, "volatile-lru").open(Options{})
	expect.NoError(t, n.acquire(request("job")).Mark(t.Context(), time.Hour))
	n.acquire(sharerOf(2))
	n.evict()
	var names []string
	for locks, more := n.Locks(""), true; more; {
		page, m, err := locks(t.Context())
		expect.NoError(t, err)
		for _, e := range page {
			names = append(names, e.Name)
		}
		more = m
	}
	for marks, more := n.Marks(""), true; more; {
		page, m, err := marks(t.Context())
		expect.NoError(t, err)
		for _, e := range page {
			names = append(names, "mark of "+e.Name)
		}
		more = m
	}
	if slices.Sort(names); !slices.Equal(names, []string{"job", "mark of job", "n"}) {
		t.Errorf("the lists have %q", names)
	}
}

// A client without copies would not remove one, so it must ask for the lock itself.
func TestHandOverWithCopies(t *testing.T) {
	t.Parallel()
	s := evicting(t, "volatile-lru")
	n := s.open(Options{})
	for _, keeps := range []bool{true, false} {
		next := s.open(Options{NoQuarantine: !keeps})
		_, stop := next.mustSubscribe("n")
		holder, waiter := n.acquire(request("n")), next.join(request("n"), fresh)
		n.release(holder)
		stop()
		if granted := n.exists(waiter.key()); granted != keeps {
			t.Fatalf("the waiter keeps copies: %t; granted: %t", keeps, granted)
		}
		if keeps {
			n.evict()
			n.wantHeld(n.lock(request("n")))
		}
		if next.release(waiter); len(n.copied()) > 0 {
			t.Errorf("copies are left: %q", n.copied())
		}
	}
}

func TestPolicySetLater(t *testing.T) {
	t.Parallel()
	s := evicting(t, "noeviction")
	n, rival, operator := s.open(Options{}), s.open(Options{}), s.open(Options{})
	exclusive, sharer := n.acquire(request("job")), n.acquire(sharerOf(2))
	if n.exists(n.layout.Copies(0)) {
		t.Error("a server that evicts nothing has copies")
	}
	s.do("CONFIG", "SET", "maxmemory-policy", "volatile-ttl")
	expect.NoError(t, errors.Join(n.renew(sharer, exclusive)...))
	n.evict()
	rival.wantHeld(rival.lock(request("job")))
	rival.wantHeld(rival.lock(request("n")))
	n.evict()
	expect.NoError(t, operator.Remove(t.Context(), "job", exclusive.Number))
	n.wantRenewal(exclusive, driver.ErrNotHeld)

	s.do("CONFIG", "SET", "maxmemory-policy", "noeviction")
	n.evict()
	last := s.open(Options{})
	last.wantHeld(last.lock(request("n")))
	n.wantRenewal(sharer, nil)
	n.release(sharer)
	if s.open(Options{}); n.exists(n.layout.Copies(0)) {
		t.Errorf("the needless hash has %q", n.copied())
	}
}

func TestExpiredCopiesAreRemoved(t *testing.T) {
	t.Parallel()
	n := evicting(t, "volatile-lru").open(Options{})
	const crashed = 10
	for i := range crashed {
		req := request(fmt.Sprint(i))
		req.TTL = 300 * time.Millisecond
		n.acquire(req)
	}
	n.expire(sharerOf(2))
	eventually(t, "the locks expire", func() bool { return !n.exists(n.layout.Lock(fmt.Sprint(crashed - 1))) })
	for range crashed {
		n.acquireAndRelease("other")
	}
	if left := n.copied(); len(left) > 0 || n.exists(n.layout.Due(0)) {
		t.Errorf("copies are left: %q", left)
	}
}

func TestEvictedHash(t *testing.T) {
	t.Parallel()
	s := evicting(t, "allkeys-lru")
	n := s.open(Options{})
	job := n.acquire(request("job"))
	if marked, err := job.Marked(t.Context()); marked || err != nil {
		t.Fatalf("Marked with all copies = %t, %v", marked, err)
	}
	refusesJobs := func() bool {
		_, err := job.Marked(t.Context())
		return errors.Is(err, redisnode.ErrMarksEvicted) && n.MayRecover(err) && strings.Contains(err.Error(), "maxmemory-policy is allkeys-")
	}

	n.raw.Del(t.Context(), n.layout.Copies(0))
	if !refusesJobs() {
		t.Error("a job may run again")
	}
	if q := wantQuarantine(t, n.lock(request("other")).Acquire); q.Left < quarantine.Default/2 || !strings.Contains(q.Cause, "maxmemory-policy") {
		t.Error(q)
	}
	n.endQuarantine()
	if n.acquire(request("other")); !refusesJobs() {
		t.Error("a job may run again after the pause")
	}
	s.do("CONFIG", "SET", "maxmemory-policy", "volatile-lru")
	if s.open(Options{}); refusesJobs() {
		t.Error("jobs are still refused")
	}
}

// The policy may have been another when the hash was evicted.
func TestEvictedHashUnderAnyPolicy(t *testing.T) {
	t.Parallel()
	for _, policy := range []string{"volatile-lru", "noeviction"} {
		s := evicting(t, "allkeys-lru")
		n := s.open(Options{})
		n.raw.Del(t.Context(), n.acquire(request("job")).key(), n.layout.Copies(0))
		s.do("CONFIG", "SET", "maxmemory-policy", policy)
		wantQuarantine(t, s.open(Options{}).lock(request("job")).Acquire)
	}
}

// Some services evict keys, but do not tell their policy. Locks pause on a suspicion, but jobs stop only on a proof.
func TestHiddenPolicy(t *testing.T) {
	t.Parallel()
	s := evicting(t, "volatile-lru")
	s.editor = func() redis.Hook {
		return editScripts("maxmemory_policy", "no_such_field", "info('stats', 'evicted_keys')", "'7'", "info('server', 'uptime_in_seconds')", "86400")
	}
	n := s.open(Options{})
	wantQuarantine(t, n.lock(request("job")).Acquire)
	n.endQuarantine()
	job := n.acquire(request("job"))
	if marked, err := job.Marked(t.Context()); marked || err != nil {
		t.Fatalf("Marked before the job = %t, %v", marked, err)
	}
	expect.NoError(t, job.Mark(t.Context(), time.Hour))
	n.evict()
	if marked, err := job.Marked(t.Context()); !marked || err != nil {
		t.Errorf("Marked after an eviction = %t, %v", marked, err)
	}
	n.raw.Del(t.Context(), n.layout.Copies(0), n.layout.Done("job"))
	s.open(Options{})
	if marked, err := job.Marked(t.Context()); !errors.Is(err, redisnode.ErrMarksEvicted) {
		t.Errorf("Marked after the loss of the copies = %t, %v", marked, err)
	}
}

func TestOlderMarkGetsCopy(t *testing.T) {
	t.Parallel()
	s := evicting(t, "volatile-lru")
	old := s.open(Options{NoQuarantine: true})
	job := old.acquire(request("job"))
	expect.NoError(t, job.Mark(t.Context(), time.Hour))
	old.release(job)
	n := s.open(Options{})
	for job, tries := n.acquire(request("job")), 0; tries < 2; tries++ {
		if marked, err := job.Marked(t.Context()); !marked || err != nil {
			t.Errorf("Marked after %d evictions = %t, %v", tries, marked, err)
		}
		n.evict()
	}
}

// A cache evicts the keys that were not used for longest.
func TestCopiesStayInUse(t *testing.T) {
	t.Parallel()
	s := evicting(t, "allkeys-lru")
	s.tweaks = append(s.tweaks, remote)
	n := s.open(Options{})
	n.acquireAndRelease("n")
	n.raw.ConfigResetStat(t.Context())
	eventually(t, "a Client between two locks reads the copies", func() bool {
		return n.raw.InfoMap(t.Context(), "commandstats").Item("Commandstats", "cmdstat_hget") != ""
	})
}

// The extending client has last looked before the server began to evict.
func TestExtendOfAnEvictedHold(t *testing.T) {
	t.Parallel()
	s := evicting(t, "noeviction")
	extender := s.open(Options{})
	expect.NoError(t, extender.raw.ConfigSet(t.Context(), "maxmemory-policy", "volatile-lru").Err())
	n := s.open(Options{Prefix: extender.opt.Prefix})
	hold := n.acquire(request("n"))
	expect.NoError(t, hold.Renew(t.Context()))
	n.evict()
	expect.NoError(t, extender.Extend(t.Context(), "n", hold.Number, time.Hour))
	n.evict()
	if info, err := n.Inspect(t.Context(), "n"); time.Until(info.Expires) < 50*time.Minute {
		t.Errorf("after another eviction: %+v, %v", info, err)
	}
}
