package redlockbackend

import (
	"context"
	crand "crypto/rand"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/duration"
	"example.com/distlock/internal/harness/exclusion"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

// A wrong clock of a client or of one node makes a second round necessary. But the numbers
// still follow the clocks of the majority.
func TestSecondRound(t *testing.T) {
	now := func() uint64 { return uint64(time.Now().UnixMicro() / 10) }
	const minute = 6_000_000
	t.Run("client clock ahead", func(t *testing.T) {
		r := openNodes(t, 5)
		name := testbed.Name(t)
		r.clock = func() time.Time { return time.Now().Add(time.Hour) }
		g := r.mustAcquire(request(name))
		if g.Number > now() {
			t.Errorf("number %d is ahead of time (%d)", g.Number, now())
		}
		r.mustRelease(g)
		if next := r.peer().mustAcquire(request(name)); next.Number <= g.Number {
			t.Errorf("tokens out of order: %d after %d", next.Number, g.Number)
		}
	})
	t.Run("nodes' counters ahead", func(t *testing.T) {
		r := openNodes(t, 5)
		name := testbed.Name(t)
		ahead := now() + 60*minute
		for i, c := range r.raw {
			if err := c.Set(t.Context(), r.layout.Clock(name), ahead+uint64(i), 0).Err(); err != nil {
				t.Fatal(err)
			}
		}
		g := r.mustAcquire(request(name))
		if g.Number <= ahead+1 || g.Number > ahead+5 { // want the largest counter of a majority + 1
			t.Errorf("number is counter + %d", g.Number-ahead)
		}
		r.mustRelease(g)
		next := r.mustAcquire(request(name))
		if next.Number <= g.Number {
			t.Errorf("tokens out of order: %d after %d", next.Number, g.Number)
		}
		if next.Number > ahead+10 {
			t.Errorf("numbers are counter + %d, then counter + %d", g.Number-ahead, next.Number-ahead)
		}
	})
	t.Run("one node ahead", func(t *testing.T) {
		r := openNodes(t, 5)
		r.clock = func() time.Time { return time.Now().Add(-time.Minute) } // so a second round is needed
		for i := range 8 {
			name := fmt.Sprintf("%s-%d", testbed.Name(t), i)
			if err := r.raw[2].Set(t.Context(), r.layout.Clock(name), now()+60*minute, 0).Err(); err != nil {
				t.Fatal(err)
			}
			ahead := false
			var last uint64
			for range 5 {
				g := r.mustAcquire(request(name))
				ahead = ahead || g.Number > now()
				if g.Number <= last {
					t.Errorf("tokens out of order: %d after %d", g.Number, last)
				}
				last = g.Number
				r.mustRelease(g)
			}
			if !ahead {
				return
			}
			// On a busy machine, only three nodes may have answered in time, including the one
			// that is ahead. Then its counter was needed. Try again with another name.
		}
		t.Error("numbers were ahead of time for every name")
	})
	t.Run("client clock behind", func(t *testing.T) {
		r := openNodes(t, 5)
		name := testbed.Name(t)
		l := r.lock(request(name))
		try := l.unansweredTry()
		before := now()
		v, err := l.acquireOn(r.nodes[0], try, before-minute)
		if err != nil || v.verdict != "granted" || v.counter < before-300_000 {
			t.Errorf("first proposal a minute behind: %+v, %v; want the verdict granted and a counter near the node's time", v, err)
		}
		_ = l.Release(t.Context())
	})
}

// TestNodeVotes checks which numbers a node accepts in the first and in the second round.
func TestNodeVotes(t *testing.T) {
	r := openNodes(t, 1)
	n := r.nodes[0]
	now := func() uint64 { return uint64(time.Now().UnixMicro() / 10) }
	const second = 100_000
	const accepted, granted = "accepted", "granted"
	for _, c := range []struct {
		counter int64 // relative to now; 0 if the node has no counter
		number  int64 // first proposal, relative to now
		want    string
	}{
		{0, 0, accepted},
		{0, -1 * second, accepted},
		{0, -3 * second, granted}, // far behind
		{0, 1 * second, accepted},
		{0, 3 * second, granted}, // far ahead
		{-1 * second, -1*second - 1, granted},
		{-1 * second, -1 * second, granted},
		{-1 * second, -1*second + 1, accepted},
		{-10 * second, -9 * second, granted},
		{3600 * second, 3600*second + 1, accepted}, // far ahead, but the counter + 1
		{3600 * second, 3600*second + 2, granted},
	} {
		redistest.InTime(t, time.Second, func() error { // the proposals are a second from the node's limits
			name, at := testbed.Name(t), now()
			// Another name in the same bucket may have set the counter.
			if err := r.raw[0].Del(t.Context(), r.layout.Clock(name)).Err(); err != nil {
				t.Fatal(err)
			}
			if c.counter != 0 {
				if err := r.raw[0].Set(t.Context(), r.layout.Clock(name), at+uint64(c.counter), 0).Err(); err != nil {
					t.Fatal(err)
				}
			}
			l := r.lock(request(name))
			number := at + uint64(c.number)
			v, err := l.acquireOn(n, 1, number)
			if err != nil || v.verdict != c.want {
				return fmt.Errorf("counter now%+d, proposal now%+d: %v, %v; want %v", c.counter, c.number, v.verdict, err, c.want)
			}
			// If the node has not accepted the number, it accepts its counter + 1 in the second
			// round.
			if v.verdict == granted {
				if w, err := l.acceptOn(n, 1, v.counter+1); err != nil || w.verdict != accepted {
					t.Errorf("second round with %d + 1: %v, %v", v.counter, w.verdict, err)
				}
				if w, err := l.acceptOn(n, 1, v.counter+1); err != nil || w.verdict != accepted {
					t.Errorf("the same request again: %v, %v", w.verdict, err)
				}
				if w, err := l.acceptOn(n, 1, v.counter); err != nil || w.verdict != "behind" {
					t.Errorf("second round with the counter itself: %v, %v", w.verdict, err)
				}
			}
			if w, err := r.lock(request(name)).acceptOn(n, 1, at+7200*second); err != nil || w.verdict != "lost" {
				t.Errorf("second round of an owner without the lock: %v, %v", w.verdict, err)
			}
			return nil
		})
	}
}

// chaos lets clients with wrong clocks compete for one lock on real servers. Meanwhile it
// deletes keys, so that there are often two holders at once. The numbers must stay in order
// all the same.
type chaos struct {
	t       *testing.T
	servers []*testbed.Server
	prefix  string
	name    string

	mu       sync.Mutex
	grants   []grant
	pause    sync.RWMutex // locked for writing to stop all grants
	overlaps atomic.Int64 // grants while another client still held the lock
	holders  exclusion.Holders
}

const chaosTTL = 4 * minTTL

type grant struct {
	start, done time.Time
	number      uint64
}

func newChaos(t *testing.T) *chaos {
	return &chaos{t: t, servers: testbed.RedisNodes(t, 5), prefix: "chaos-" + crand.Text(), name: testbed.Name(t)}
}

// client acquires and releases the lock until ctx ends. Its clock is wrong by skew.
func (c *chaos) client(ctx context.Context, r *testDriver, skew time.Duration) {
	rng := rand.New(rand.NewPCG(uint64(skew), 7))
	r.clock = func() time.Time { return time.Now().Add(skew) }
	for ctx.Err() == nil {
		req := request(c.name)
		req.TTL = chaosTTL
		l := r.NewLock(req)
		c.pause.RLock()
		start := time.Now()
		number, err := l.Acquire(c.t.Context())
		c.pause.RUnlock()
		if err == nil {
			c.hold(rng, grant{start, time.Now(), number})
		}
		if !errors.Is(err, driver.ErrHeld) {
			_ = l.Release(c.t.Context()) // if it fails on a busy machine, the lock expires
		}
		nap(time.Duration(rng.IntN(2000)) * time.Microsecond)
	}
}

// hold records a grant, and keeps the lock for a few milliseconds. On a busy machine, a rival's attempt takes longer
// than that. So every tenth holder stays until a rival has got in, but leaves before its lock can expire.
func (c *chaos) hold(rng *rand.Rand, g grant) {
	c.mu.Lock()
	c.grants = append(c.grants, g)
	stays := len(c.grants)%10 == 0
	c.mu.Unlock()
	if c.holders.Enter() != nil {
		c.overlaps.Add(1)
	}
	defer c.holders.Leave()
	before := c.overlaps.Load()
	nap(time.Duration(rng.IntN(8000)) * time.Microsecond)
	for stays && c.overlaps.Load() == before && time.Since(g.start) < chaosTTL*3/4 {
		nap(time.Millisecond)
	}
}

func nap(d time.Duration) { <-time.After(d) }

// run starts one client for each skew. For the time d, it calls disturb with random nodes.
func (c *chaos) run(d time.Duration, skews []time.Duration, disturb func(rng *rand.Rand, node *redis.Client)) {
	ctx, cancel := context.WithTimeout(c.t.Context(), d)
	defer cancel()
	var raw []*redis.Client
	for _, s := range c.servers {
		raw = append(raw, redis.NewClient(&redis.Options{Addr: s.Addr()}))
	}
	var wg sync.WaitGroup
	for _, skew := range skews {
		r := open(c.t, nil, testbed.Addrs(c.servers), &Options{Prefix: c.prefix})
		wg.Go(func() {
			c.client(ctx, r, skew)
			r.group.Wait() // TestChaosFindsBugs changes the scripts after this
		})
	}
	wg.Go(func() {
		rng := rand.New(rand.NewPCG(1, 2))
		for ctx.Err() == nil {
			disturb(rng, raw[rng.IntN(len(raw))])
		}
	})
	wg.Wait()
	for _, r := range raw {
		_ = r.Close()
	}
}

// violations returns the number of grants whose numbers are not unique, or not larger than
// those of all grants that were complete before.
func (c *chaos) violations() (bad int) {
	seen := make(map[uint64]bool)
	for _, g := range c.grants {
		if seen[g.number] {
			bad++
			c.t.Logf("two grants have number %d", g.number)
		}
		seen[g.number] = true
	}
	byStart, byDone := slices.Clone(c.grants), slices.Clone(c.grants)
	slices.SortFunc(byStart, func(a, b grant) int { return a.start.Compare(b.start) })
	slices.SortFunc(byDone, func(a, b grant) int { return a.done.Compare(b.done) })
	last, i := uint64(0), 0
	for _, g := range byStart {
		for ; byDone[i].done.Before(g.start); i++ {
			last = max(last, byDone[i].number)
		}
		if g.number <= last {
			bad++
			if bad < 10 {
				c.t.Logf("number %d came after %d", g.number, last)
			}
		}
	}
	c.t.Logf("%d grants, %d of them while another client held the lock, %d out of order", len(c.grants), c.overlaps.Load(), bad)
	return bad
}

// chaosTime returns the duration of TestChaosNumbers: 2 s, or the value of DISTLOCK_CHAOS.
func chaosTime(t *testing.T) time.Duration {
	d := 2 * time.Second
	if v := os.Getenv("DISTLOCK_CHAOS"); v != "" {
		var err error
		if d, err = duration.Parse(v); err != nil {
			t.Fatal(err)
		}
	}
	return d
}

var skews = []time.Duration{0, -time.Hour, time.Hour, -1900 * time.Millisecond, 1900 * time.Millisecond, 3 * time.Second, 10 * time.Millisecond, -10 * time.Millisecond}

// dropKey removes the lock's key from one node, as if it had expired early.
func (c *chaos) dropKey(rng *rand.Rand, node *redis.Client) {
	node.Del(c.t.Context(), redisnode.Layout{Prefix: c.prefix}.Lock(c.name))
	nap(time.Duration(rng.IntN(1000)) * time.Microsecond)
}

// Numbers stay in order although clocks are wrong and keys disappear. DISTLOCK_CHAOS=1m makes
// the test run for a minute.
func TestChaosNumbers(t *testing.T) {
	tier.Slow(t)
	c := newChaos(t)
	for i := 0; i < 10 && (len(c.grants) < 50 || c.overlaps.Load() == 0); i++ {
		c.run(chaosTime(t), skews, c.dropKey)
	}
	if bad := c.violations(); bad > 0 {
		t.Errorf("tokens out of order: %d grants", bad)
	}
	if len(c.grants) < 50 || c.overlaps.Load() == 0 {
		t.Errorf("%d grants and %d overlaps are too few for this test", len(c.grants), c.overlaps.Load())
	}
}

// Numbers stay in order if a node loses its data more than 4 s after the last grant.
func TestChaosDataLoss(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := newChaos(t)
	layout := redisnode.Layout{Prefix: c.prefix}
	lose := time.Now().Add(500 * time.Millisecond)
	c.run(6*time.Second, skews, func(rng *rand.Rand, node *redis.Client) {
		c.dropKey(rng, node)
		if !lose.IsZero() && time.Now().After(lose) {
			lose = time.Time{}
			c.pause.Lock()
			defer c.pause.Unlock()
			nap(4100 * time.Millisecond)
			for _, key := range []string{layout.Clock(c.name), layout.Lock(c.name)} {
				if err := node.Del(t.Context(), key).Err(); err != nil {
					t.Error(err)
				}
			}
		}
	})
	if bad := c.violations(); bad > 0 {
		t.Errorf("tokens out of order: %d grants", bad)
	}
	if !lose.IsZero() {
		t.Error("no node lost its data")
	}
}

// TestChaosFindsBugs puts bugs into the scripts. The numbers must then get out of order, or
// the other tests prove nothing.
func TestChaosFindsBugs(t *testing.T) {
	tier.Slow(t)
	for what, m := range map[string]struct{ from, to string }{
		"nodes accept any number":       {`proposed > (tonumber\(counter\)|counter) and`, "true and"},
		"grant counts as accepted":      {`return \{'granted',`, "return {'accepted',"},
		"nodes do not store the number": {`(redis\.)?call\('SET', clockKey, proposal\)`, ""},
	} {
		t.Run(what, func(t *testing.T) {
			good := acquireScript
			acquireScript = redisconn.NewScript(regexp.MustCompile(m.from).ReplaceAllString(good.Source, m.to))
			defer func() { acquireScript = good }()
			if acquireScript.Source == good.Source {
				t.Fatalf("the script has nothing like %q", m.from)
			}
			for range 60 { // one run is enough, unless the machine is very busy
				c := newChaos(t)
				c.run(500*time.Millisecond, skews, c.dropKey)
				if c.violations() > 0 {
					return
				}
			}
			t.Error("bug not found")
		})
	}
}
