package redlockbackend

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
	"example.com/distlock/redlockbackend/internal/conn"
)

var (
	splitRounds = flag.Int("rounds", 12, "how many names TestSimultaneousTryLocks tries at each distance; TestManySimultaneousTryLocks tries one in 50")
	contenders  = flag.Int("contenders", 30, "how many Clients TestManySimultaneousTryLocks has")
)

// A fleet is a number of sites with one node each, and the Clients at these sites.
type fleet struct {
	*testDriver
	routes   [][]string // the addresses of the nodes, by site
	requests atomic.Int64
}

func newFleet(t *testing.T, sites int, roundTrip time.Duration) *fleet {
	f := &fleet{testDriver: openNodes(t, sites)}
	for site := range sites {
		route := f.addrs()
		for i, s := range testbed.RedisNodes(t, sites) {
			if i != site {
				p := s.Proxy(t)
				p.Delay(roundTrip / 2)
				route[i] = p.Addr()
			}
		}
		f.routes = append(f.routes, route)
	}
	return f
}

// connect returns n Clients with the default timeouts, spread over the sites.
func (f *fleet) connect(n int) (clients []*distlock.Client) {
	for i := range n {
		nodes := newClients(f.routes[i%len(f.routes)])
		f.t.Cleanup(func() { closeAll(nodes) })
		for _, n := range nodes {
			n.AddHook(redistest.BeforeEach(func(redis.Cmder) { f.requests.Add(1) }))
		}
		c, err := New(nodes, &Options{Prefix: f.opt.Prefix})
		expect.NoError(f.t, err)
		f.t.Cleanup(func() { _ = c.Close() })
		clients = append(clients, c)
	}
	return clients
}

// useEach lets each Client take a lock, so that all have their connections.
func (f *fleet) useEach(clients []*distlock.Client) {
	var calls sync.WaitGroup
	for _, c := range clients {
		calls.Go(func() {
			if l, err := c.Lock(f.t.Context(), rand.Text()); err != nil || l.Unlock() != nil {
				f.t.Errorf("the first lock of a Client has failed (%v)", err)
			}
		})
	}
	calls.Wait()
}

// race lets all Clients call TryLock at once. The winner keeps the lock until the last call has returned.
func (f *fleet) race(clients []*distlock.Client, name string) (won, held, failed int) {
	locks, errs := make([]*distlock.Lock, len(clients)), make([]error, len(clients))
	start := make(chan struct{})
	var calls sync.WaitGroup
	for i, c := range clients {
		calls.Go(func() {
			<-start
			locks[i], errs[i] = c.TryLock(f.t.Context(), name)
		})
	}
	close(start)
	calls.Wait()
	for i, err := range errs {
		switch {
		case err == nil:
			won++
			_ = locks[i].Unlock()
		case errors.Is(err, distlock.ErrHeld):
			held++
		default:
			failed++
		}
	}
	return won, held, failed
}

// wantWinners runs a race for each of several new names. It returns the number of requests for each call.
// Races that run in parallel have separate Clients, since shared pipelines would keep the calls apart.
func (f *fleet) wantWinners(rounds, clients, parallel int, prepare func(name string)) float64 {
	all := f.connect(clients * parallel)
	f.useEach(all)
	var next, winners, failures atomic.Int64
	var workers sync.WaitGroup
	f.requests.Store(0)
	began := time.Now()
	for team := range slices.Chunk(all, clients) {
		workers.Go(func() {
			for next.Add(1) <= int64(rounds) {
				name := rand.Text()
				prepare(name)
				won, held, failed := f.race(team, name)
				if won > 1 || won == 0 && held > 0 {
					f.t.Errorf("%d calls got the lock, and %d got ErrHeld", won, held)
				}
				winners.Add(int64(won))
				failures.Add(int64(failed))
			}
		})
	}
	workers.Wait()
	calls := rounds * clients
	requests := float64(f.requests.Load()) / float64(calls)
	f.t.Logf("%d of %d rounds had a winner; %d of %d calls failed; %.1f requests a call; %v a round",
		winners.Load(), rounds, failures.Load(), calls, requests, (time.Since(began) * time.Duration(parallel) / time.Duration(rounds)).Round(time.Millisecond))
	if winners.Load()*100 < int64(rounds)*99 {
		f.t.Error("fewer than 99 % of the rounds had a winner")
	}
	if failures.Load() > int64(calls)/3 {
		f.t.Error("more than a third of the calls got neither the lock nor ErrHeld")
	}
	return requests
}

// Each caller gets the node of its own site first, so the vote is split.
func TestSimultaneousTryLocks(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, c := range []struct {
		sites, orphans int
		roundTrip      time.Duration
	}{
		{3, 0, 2 * time.Millisecond}, {3, 0, 30 * time.Millisecond}, {5, 0, 30 * time.Millisecond}, {5, 2, 2 * time.Millisecond},
	} {
		t.Run(fmt.Sprintf("%d sites %v apart with %d orphans", c.sites, c.roundTrip, c.orphans), func(t *testing.T) {
			f := newFleet(t, c.sites, c.roundTrip)
			f.wantWinners(*splitRounds, c.sites, 4, func(name string) {
				for _, node := range f.raw[:c.orphans] {
					node.Set(t.Context(), f.layout.Lock(name), "dl1 ---.1 0 0 1 ", ttl)
				}
			})
		})
	}
}

func TestManySimultaneousTryLocks(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const sites = 3
	f := newFleet(t, sites, 30*time.Millisecond)
	if requests := f.wantWinners(max(*splitRounds/50, 1), *contenders, 1, func(string) {}); requests > 6*sites {
		t.Errorf("a call has sent %.1f requests to %d nodes", requests, sites)
	}
}

// Keys that are on no majority prove nothing: they may be all that is left of a lock.
func TestNoErrHeldWithoutAMajority(t *testing.T) {
	t.Parallel()
	for what, keys := range map[string][]string{ // by node; "" is a free node, and "down" a dead one
		"orphans of two owners":   {"a.1", "b.1", ""},
		"two tries of one owner":  {"a.1", "a.2", ""},
		"half of the nodes":       {"a.1", "a.1", "", ""},
		"a dead node may have it": {"a.1", "down", ""},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			r, ps := openProxied(t, len(keys), nil)
			r.warmUp()
			for i, key := range keys {
				switch key {
				case "":
				case "down":
					ps[i].Refuse()
					ps[i].Reset()
				default:
					r.raw[i].Set(t.Context(), r.layout.Lock("n"), "dl1 "+key+" 0 0 1 ", ttl)
				}
			}
			l := r.lock(request("n"))
			_, err := l.Acquire(t.Context())
			if q := wantQuorum(t, err, false); q.Held == 0 || l.try >= 10 {
				t.Errorf("%v, after %d tries", err, l.try)
			}
			eventually(t, "no node has our lock", func() bool { return r.countNodes("n", l.req.Owner) == 0 })

			// A waiter may be refused at first, but its wait must not end with ErrHeld.
			l = r.lock(waiting("n"))
			eventually(t, "the waiter gets another error", func() bool {
				_, err = l.Poll(t.Context())
				return !errors.Is(err, driver.ErrHeld)
			})
			wantQuorum(t, err, false)
		})
	}
}

// A TryLock on a lock that a majority shows as held asks once.
func TestHeldLockNeedsOneTry(t *testing.T) {
	r, ps := openProxied(t, 5, nil)
	r.warmUp()
	r.peer().mustAcquireOnAll("n")
	for _, p := range ps[:2] {
		p.Refuse()
		p.Reset()
	}
	var requests atomic.Int32
	r.nodes[4].Client.AddHook(redistest.BeforeEach(func(cmd redis.Cmder) {
		if cmd.Name() == "evalsha" {
			requests.Add(1)
		}
	}))
	if r.wantHeld(request("n")); requests.Load() != 1 {
		t.Errorf("a node got %d requests", requests.Load())
	}
}

// A loser takes no node while another contender is at work, and gives up if that never ends.
func TestLoserOnlyWatches(t *testing.T) {
	t.Parallel()
	r := openWithScripts(t, 3)
	var tries atomic.Int32
	for i, owner := range []string{"a", "b"} {
		r.nodes[i].Client.AddHook(redistest.BeforeEach(func(redis.Cmder) {
			r.raw[i].Set(context.Background(), r.layout.Lock("n"), fmt.Sprintf("dl1 %s.%d 0 0 1 ", owner, tries.Add(1)), ttl)
		}))
	}
	l := r.lock(request("n"))
	_, err := l.Acquire(t.Context())
	if wantQuorum(t, err, false); l.try != 1 {
		t.Errorf("the loser has made %d tries", l.try)
	}
}

// A free majority is no reason to try while a contender is at work, since its requests may be on their way there.
func TestLoserLeavesFreeNodesToAContender(t *testing.T) {
	t.Parallel()
	r := openWithScripts(t, 3)
	var tries atomic.Int32
	r.nodes[0].Client.AddHook(redistest.BeforeEach(func(redis.Cmder) {
		r.raw[0].Set(context.Background(), r.layout.Lock("n"), fmt.Sprintf("dl1 a.%d 0 0 1 ", tries.Add(1)), ttl)
	}))
	wantQuorum(t, r.lock(request("n")).watch(t.Context(), new(retrier), 0, nil), false)
}

// A short holder could come and go during a pause. The clock of this test is virtual.
func TestPauseAfterASplitVote(t *testing.T) {
	const ms = time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		for what, c := range map[string]struct {
			retrier
			took, want time.Duration
		}{
			"distant nodes":               {retrier{}, 80 * ms, 0},
			"very distant nodes":          {retrier{}, 300 * ms, 100 * ms},
			"near nodes in a later round": {retrier{pauses: 5}, 2 * ms, 30 * ms},
			"a waiter":                    {retrier{waits: true}, 80 * ms, 80 * ms},
		} {
			start := time.Now()
			if ok := c.pause(t.Context(), c.took); !ok || time.Since(start) != c.want {
				t.Errorf("%s: pause returned %v after %v, want true after %v", what, ok, time.Since(start), c.want)
			}
		}
	})
}

// Rounds follow each other at once, so two of them can see the same try of a live contender.
func TestKeyIsAnOrphanAfterTwoRounds(t *testing.T) {
	const took = 40 * time.Millisecond
	r := openWithScripts(t, 3)
	for age, want := range map[time.Duration]step{took: watch, 3 * took: retry} {
		var votes ballot
		votes.add(r.nodes[0], vote{verdict: "accepted"})
		votes.add(r.nodes[1], vote{verdict: "held", holder: "---", key: "---.1", age: age}) // this ID wins a tie
		if next, _ := r.lock(request("n")).refused(&votes, took); next != want || votes.hasContender() != (want == watch) {
			t.Errorf("a key that is %v old: step %d, want %d; contender: %v", age, next, want, votes.hasContender())
		}
	}
}

// A holder's keys do not count as stuck while its release is on the way, however long it has held the lock.
func TestReleaseOnTheWayIsNoError(t *testing.T) {
	t.Parallel()
	r, ps := openProxied(t, 3, nil)
	r.warmUp()
	ps[2].Refuse()
	ps[2].Reset()
	r.occupy(0, "n")
	r.occupy(1, "n")
	l := r.lock(waiting("n"))
	l.sightings = sightings{"a-rival.1": time.Now().Add(-time.Hour)}
	if _, err := l.Poll(t.Context()); !errors.Is(err, driver.ErrHeld) {
		t.Fatalf("Poll of a held lock: %v", err)
	}
	r.deleteKey(0, "n")
	if _, err := l.Poll(t.Context()); !errors.Is(err, driver.ErrHeld) {
		t.Errorf("Poll between the releases on two nodes: %v", err)
	}
}

// The last node has been fast so far. Others may have seen that it completes the majority, and returned ErrHeld.
func TestBlockedTryWaitsForLateNode(t *testing.T) {
	t.Parallel()
	r, ps := openProxied(t, 3, &Options{NodeTimeout: defaultTimeouts})
	r.mustRelease(r.mustAcquireOnAll("first"))
	r.group.Wait()
	ps[2].Delay(patience / 8) // each way
	redistest.InTime(t, patience, func() error {
		l := r.lock(request(testbed.Name(t)))
		r.occupy(0, l.req.Name)
		l.sightings = sightings{"a-rival.1": time.Now().Add(-stuckAfter)}
		_, err := l.Acquire(t.Context())
		return err
	})
}

// A distant node has died with a part of the holder's majority. TryLock does not wait for its timeout.
func TestBlockedTryGivesUpSoon(t *testing.T) {
	t.Parallel()
	r, ps := openProxied(t, 3, &Options{NodeTimeout: forever}, readTimeout(forever))
	r.warmUp()
	ps[2].Delay(conn.SlowAnswer)
	r.nodes[2].Run(t.Context(), r.guards[2].Read("n", r.layout.Lock("n")))
	r.cut(2, ps)
	r.occupy(0, "n")
	_, err := r.acquireWithoutWait()
	wantQuorum(t, err, false)
}
