//go:build deployments

package deployments

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/lib/redisnode"
	"example.com/distlock/redisbackend"
	"example.com/distlock/redlockbackend"
)

var lossRounds = flag.Int("losses", 30, "how often TestLostWrites causes each fault")

// lossTTL outlasts a failover, so that a holder can still be working when a replica is promoted.
const lossTTL = 5 * time.Second

// A lossyServer loses the locks that it has granted.
type lossyServer struct {
	// open returns a new Client with the option Quarantine. dial is nil for a rival.
	open func(t testing.TB, quarantine time.Duration, dial dialer) *distlock.Client

	// lose causes the fault, and returns when clients can use a server again. It calls grant while
	// the server grants a lock called name that it will lose.
	lose func(t testing.TB, name string, grant func())

	heal func(testing.TB) // optional
}

type dialer = func(ctx context.Context, network, addr string) (net.Conn, error)

var losses = []struct {
	name       string
	quarantine time.Duration
	start      func(*testing.T) lossyServer
}{
	{"empty-restart", lossTTL, emptyRestart},
	{"empty-restart-of-a-redlock-node", lossTTL, emptyRestartOfNode},
	{"planned-sentinel-failover", lossTTL + 3*time.Second, plannedFailover}, // the old primary answers a little longer
	{"killed-sentinel-primary", lossTTL, killedPrimary},
	{"killed-cluster-primary", lossTTL, killedShard},
}

// TestLostWrites lets a server lose a held lock, and a Client that has just started ask for it.
func TestLostWrites(t *testing.T) {
	var mu sync.Mutex
	var lines []string
	var wg sync.WaitGroup
	for _, loss := range losses {
		for _, quarantine := range []time.Duration{0, loss.quarantine} {
			wg.Go(func() {
				t.Run(fmt.Sprintf("%s/quarantine=%v", loss.name, quarantine), func(t *testing.T) {
					c := countHarm(t, loss.start(t), quarantine)
					switch {
					case quarantine == 0 && c.overlaps == 0:
						t.Error("no overlap without the option, so the test proves nothing")
					case quarantine > 0 && c.overlaps > 0:
						t.Errorf("two holders at once in %d rounds", c.overlaps)
					case quarantine > 0 && c.early > 0:
						t.Errorf("in %d rounds, only the loss signal prevented two holders at once", c.early)
					case quarantine > 0 && c.falls > 0:
						t.Errorf("tokens out of order in %d rounds", c.falls)
					}
					mu.Lock()
					defer mu.Unlock()
					lines = append(lines, fmt.Sprintf("%-32s %10v %6d %8d %12d %14d", loss.name, quarantine, *lossRounds, c.overlaps, c.early, c.falls))
				})
			})
		}
	}
	wg.Wait()
	if len(lines) > 0 {
		fmt.Printf("\n%-32s %10s %6s %8s %12s %14s\n", "fault", "quarantine", "rounds", "overlaps", "within lease", "falling tokens")
		for _, line := range slices.Sorted(slices.Values(lines)) {
			fmt.Println(line)
		}
	}
}

// harm counts rounds.
type harm struct {
	overlaps int // the rival got the lock while the holder believed in it
	early    int // the rival got it before the holder's deadline, even if the holder knew of the loss
	falls    int // the rival's token was not larger
}

func countHarm(t *testing.T, s lossyServer, quarantine time.Duration) (h harm) {
	// The worst case is a holder that cannot reconnect, and so learns nothing before its deadline.
	var cutOff atomic.Bool
	holder := s.open(t, quarantine, func(ctx context.Context, network, addr string) (net.Conn, error) {
		if cutOff.Load() {
			return nil, errors.New("the holder is cut off")
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	})
	for round := range *lossRounds {
		name := fmt.Sprint("lock-", round)
		// This waits for the quarantine of a server that is new, or has come back.
		_, err := timeLock(t.Context(), holder, redisDeployment{}.neighbor(name, "before"))
		must(t, err)

		var first *distlock.Lock
		var deadline func() time.Time
		s.lose(t, name, func() {
			first, err = holder.Lock(t.Context(), name, distlock.WithWait(patience), distlock.WithMaxHold(4*lossTTL)) // in case it is not lost
			must(t, err)
			deadline = lastDeadline(first)
			cutOff.Store(true)
		})
		func() {
			t := &scope{TB: t}
			defer t.end()
			second, err := s.open(t, quarantine, nil).Lock(t.Context(), name, distlock.WithWait(patience))
			must(t, err)
			granted := time.Now()
			if first.Err() == nil {
				h.overlaps++
			}
			if second.Token() <= first.Token() {
				h.falls++
			}
			cutOff.Store(false)
			_, _ = first.Unlock(), second.Unlock() // the first is lost
			if granted.Before(deadline()) {
				h.early++
			}
		}()
		if s.heal != nil {
			s.heal(t)
		}
	}
	return h
}

// lastDeadline returns a function that waits until the lock has ended, and returns its last deadline.
func lastDeadline(l *distlock.Lock) func() time.Time {
	last := l.ValidUntil()
	done := make(chan struct{})
	go func() {
		defer close(done)
		within(2*patience, func() bool {
			if deadline := l.ValidUntil(); deadline.After(last) {
				last = deadline
			}
			return l.Err() != nil
		})
	}()
	return func() time.Time { <-done; return last }
}

// A scope runs its cleanups before the test ends.
type scope struct {
	testing.TB
	cleanups []func()
}

func (s *scope) Cleanup(f func()) { s.cleanups = append(s.cleanups, f) }

func (s *scope) end() {
	for _, f := range slices.Backward(s.cleanups) {
		f()
	}
}

// opener returns the function lossyServer.open for redisbackend.
func opener(o redis.UniversalOptions) func(testing.TB, time.Duration, dialer) *distlock.Client {
	o.ContextTimeoutEnabled = true
	return func(t testing.TB, quarantine time.Duration, dial dialer) *distlock.Client {
		o := o
		o.Dialer = dial
		server := redis.NewUniversalClient(&o)
		t.Cleanup(func() { _ = server.Close() })
		c, err := redisbackend.New(server, &redisbackend.Options{Quarantine: quarantine}, distlock.WithTTL(lossTTL))
		must(t, err)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
}

func emptyRestart(t *testing.T) lossyServer {
	s := testbed.Redis(t, testbed.Own())
	return lossyServer{
		open: opener(redis.UniversalOptions{Addrs: []string{s.Addr()}}),
		lose: func(t testing.TB, _ string, grant func()) {
			grant()
			s.Restart(t, false)
		},
	}
}

// The holder reaches only three of the five nodes.
func emptyRestartOfNode(t *testing.T) lossyServer {
	nodes := testbed.RedisNodes(t, 5, testbed.Own())
	return lossyServer{
		open: func(t testing.TB, quarantine time.Duration, dial dialer) *distlock.Client {
			var servers []redis.UniversalClient
			for i, n := range nodes {
				addr := n.Addr()
				if dial != nil && i >= 3 {
					p := n.Proxy(t)
					p.Refuse()
					addr = p.Addr()
				}
				server := redis.NewClient(&redis.Options{Addr: addr, Dialer: dial, ContextTimeoutEnabled: true})
				t.Cleanup(func() { _ = server.Close() })
				servers = append(servers, server)
			}
			c, err := redlockbackend.New(servers, &redlockbackend.Options{Quarantine: quarantine}, distlock.WithTTL(lossTTL))
			must(t, err)
			t.Cleanup(func() { _ = c.Close() })
			return c
		},
		lose: func(t testing.TB, _ string, grant func()) {
			grant()
			nodes[2].Restart(t, false)
		},
	}
}

// The old primary grants the lock after the replica has been promoted, before the Sentinels say so.
func plannedFailover(t *testing.T) lossyServer {
	set := testbed.RedisSentinel(t)
	return lossyServer{
		open: opener(redis.UniversalOptions{MasterName: set.MasterName(), Addrs: set.Addrs()}),
		heal: set.Heal,
		lose: func(t testing.TB, _ string, grant func()) {
			old := set.Primary(t)
			admins := &scope{TB: t}
			defer admins.end()
			var replicas []*redis.Client
			for _, s := range set.Servers() {
				if s != old {
					replicas = append(replicas, admin(admins, s))
				}
			}
			set.Failover(t)
			eventually(t, "a replica is promoted", func() bool {
				return slices.ContainsFunc(replicas, func(c *redis.Client) bool {
					return strings.Contains(c.Info(t.Context(), "replication").Val(), "role:master")
				})
			})
			grant()
			set.WaitPromotion(t, old)
		},
	}
}

func killedPrimary(t *testing.T) lossyServer {
	set := testbed.RedisSentinel(t, testbed.DetectionTime(time.Second))
	return lossyServer{
		open: opener(redis.UniversalOptions{MasterName: set.MasterName(), Addrs: set.Addrs()}),
		heal: set.Heal,
		lose: func(t testing.TB, _ string, grant func()) {
			old := set.Primary(t)
			old.StopReplication(t)
			grant()
			old.Kill(t)
			set.WaitPromotion(t, old)
		},
	}
}

func killedShard(t *testing.T) lossyServer {
	set := testbed.RedisCluster(t, 1, testbed.DetectionTime(time.Second))
	return lossyServer{
		open: opener(redis.UniversalOptions{Addrs: set.Addrs()}),
		heal: set.Heal,
		lose: func(t testing.TB, name string, grant func()) {
			old := set.Primary(t, redisnode.Layout{Prefix: "distlock"}.Lock(name))
			old.StopReplication(t)
			grant()
			old.Kill(t)
			set.WaitPromotion(t, old)
		},
	}
}
