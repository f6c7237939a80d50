//go:build deployments

package deployments

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/harness/testbed"
)

// loopbackCases use servers as a new user and a test suite do.
func loopbackCases() cases {
	all := cases{}
	for _, s := range []siteSetup{{loopback: true}, {loopback: true, redlock: true}, {loopback: true, program: redis60}} {
		all[s.name("new")] = func(t *testing.T) { checkSoon(t, s.start(t).openWatched()) }
		all[s.name("many-tries")] = s.testManyTries
		all[s.name("flush-between-tests")] = s.testFlushBetweenTests
	}
	for _, ttl := range []time.Duration{3 * time.Second, time.Hour} {
		s := siteSetup{loopback: true}
		all[s.name("ttl="+ttl.String())] = func(t *testing.T) { checkSoon(t, s.start(t).openWatched(distlock.WithTTL(ttl))) }
	}
	return all
}

// openWatched returns a Client whose warnings fail the test.
func (s *site) openWatched(opts ...distlock.Option) *distlock.Client {
	var log strings.Builder
	s.t.Cleanup(func() {
		if log.Len() > 0 {
			s.t.Errorf("the Client has warned:\n%s", &log)
		}
	})
	c := s.open(append(opts, distlock.WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))))...)
	s.t.Cleanup(func() { must(s.t, c.Close()) }) // while it has its link
	return c.Client
}

func checkSoon(t *testing.T, c *distlock.Client) {
	t.Helper()
	began := time.Now()
	if checkAtOnce(t, c, "job"); time.Since(began) > loopbackLimit {
		t.Errorf("the first lock took %v, want at most %v", time.Since(began), loopbackLimit)
	}
}

func (setup siteSetup) testManyTries(t *testing.T) {
	s := setup.start(t)
	var winners atomic.Int32
	var tries sync.WaitGroup
	for range 8 {
		c := s.open()
		tries.Go(func() {
			if _, err := c.TryLock(t.Context(), "job"); err == nil {
				winners.Add(1)
			} else if !errors.Is(err, distlock.ErrHeld) {
				t.Error(err)
			}
		})
	}
	if tries.Wait(); winners.Load() != 1 {
		t.Errorf("%d calls have got the lock", winners.Load())
	}
}

// Some tests share a Client, and others have their own.
func (setup siteSetup) testFlushBetweenTests(t *testing.T) {
	s := setup.start(t)
	shared := s.openWatched()
	for range 2 {
		do(t, s.servers, "FLUSHDB")
		checkSoon(t, shared)
		do(t, s.servers, "FLUSHALL")
		checkSoon(t, s.openWatched())
	}
}

// pauseCases check when servers on other machines pause, and what calls do meanwhile.
func pauseCases() cases {
	all := cases{
		"long-after-a-promotion": testLongAfterPromotion,
		"first-replica":          testFirstReplica,
		"crash-after-a-backup":   testCrashAfterBackup,
		"redlock,minority":       testMinorityRestarts,
	}
	for _, s := range []siteSetup{{}, {redlock: true}} {
		all[s.name("young")] = s.testYoungServer
		all[s.name("long-after-a-restart")] = s.testLongAfterRestart
		all[s.name("calls")] = s.testCallsDuringPause
	}
	for _, s := range []siteSetup{{}, {redlock: true}, {program: redis60}, {noInfoInScripts: true}, {rules: releasedRules}, {redlock: true, rules: releasedRules}} {
		all[s.name("new-prefix")] = func(t *testing.T) { checkAtOnce(t, s.start(t).age().open().Client, "job") }
	}
	for _, s := range []siteSetup{{}, {program: redis60}} {
		all[s.name("upgrade")] = s.testUpgrade
	}
	return all
}

// The pause counts from the server's start, not from the first call.
func (setup siteSetup) testYoungServer(t *testing.T) {
	before := time.Now()
	s := setup.start(t)
	started := time.Now()
	time.Sleep(2 * slack)
	c := s.open()
	_, err := c.TryLock(t.Context(), "job")
	checkPaused(t, err)
	if take(t, c.Client, "job"); time.Since(before) < usualPause || time.Since(started) > usualPause+slack {
		t.Errorf("the first lock came %v after the server's start, want %v", time.Since(started), usualPause)
	}
}

// One Client was last used before the restart, and one is new. Half of the servers restart from a snapshot.
func (setup siteSetup) testLongAfterRestart(t *testing.T) {
	empty, saved := setup.start(t), setup.start(t)
	idle := empty.age().open()
	checkAtOnce(t, idle.Client, "job")
	checkAtOnce(t, saved.age().open().Client, "earlier")
	do(t, saved.servers, "SAVE")
	time.Sleep(quarantine.Recently - usualPause)
	for i := range empty.servers {
		empty.servers[i].Restart(t, false)
		saved.servers[i].Restart(t, true)
	}
	checkAtOnce(t, saved.age().open().Client, "job")
	checkAtOnce(t, idle.Client, "job")
}

// No server says when it was promoted. So a nightly job is late, but it runs.
func testLongAfterPromotion(t *testing.T) {
	_, replica := siteSetup{}.startPair(t)
	replica.Promote(t)
	c := siteSetup{}.on(t, replica).age().open()
	ctx, cancel := context.WithTimeout(t.Context(), promotionPause+slack)
	defer cancel()
	if ran, err := distlock.TryDo(ctx, c.Client, "job", doNothing); !ran || err != nil {
		t.Errorf("TryDo = %t, %v", ran, err)
	}
}

// addReplica starts a first replica, which gives the server a new replication ID.
func (s *site) addReplica() *testbed.Server {
	host, port, err := net.SplitHostPort(s.servers[0].Addr())
	must(s.t, err)
	replica := testbed.Redis(s.t, append(s.serverOptions(s.t), testbed.RedisArgs("--replicaof", host, port))...)
	waitInSync(s.t, s.servers[0], replica)
	return replica
}

func testFirstReplica(t *testing.T) {
	s := siteSetup{}.start(t).age()
	c := s.open().Client
	leader := take(t, c, "leader")
	s.addReplica()
	checkAtOnce(t, c, "job")
	checkAtOnce(t, s.open().Client, "job")
	must(t, leader.Renew(t.Context()))
}

// redis-cli --rdb acts as a replica for a moment. Afterwards no replica can confirm that an expired lock is free.
func testCrashAfterBackup(t *testing.T) {
	const lease = time.Second
	s := siteSetup{}.start(t).age()
	c := s.open().Client
	checkAtOnce(t, c, "earlier")
	s.addReplica().Kill(t)
	eventually(t, "the replica is gone", func() bool { return infoItem(t, s.servers[0], "Replication", "connected_slaves") == "0" })
	crashed, err := c.TryLock(t.Context(), "job", distlock.WithFixedLease(lease))
	must(t, err)
	must(t, crashed.Detach())
	time.Sleep(lease + lease/5)
	checkAtOnce(t, c, "job")
}

func testMinorityRestarts(t *testing.T) {
	s := siteSetup{redlock: true}.start(t).age()
	c := s.open().Client
	leader := take(t, c, "leader")
	s.waitAllHave("leader")
	s.servers[0].Restart(t, false)
	checkAtOnce(t, c, "job")
	checkAtOnce(t, s.open().Client, "other job")
	must(t, leader.Renew(t.Context()))
}

// The server was once promoted and flushed. A Client without a quarantine leaves the same keys as 0.5.0 does. `make compat` runs the real one.
func (setup siteSetup) testUpgrade(t *testing.T) {
	_, replica := setup.startPair(t)
	replica.Promote(t)
	s := setup.on(t, replica)
	do(t, s.servers, "FLUSHALL")
	setup.params = noQuarantine
	take(t, setup.on(t, replica).open().Client, "held")
	c := s.age().open().Client
	checkAtOnce(t, c, "job")
	checkHeld(t, c, "held")
}

// A busy service hears at once that the server is unavailable. Jobs are late, but run.
func (setup siteSetup) testCallsDuringPause(t *testing.T) {
	s := setup.start(t).age()
	busy := s.open().Client
	checkAtOnce(t, busy, "earlier")
	do(t, s.servers, "FLUSHALL")
	flushed := time.Now()

	_, err := distlock.TryDo(t.Context(), busy, "try", doNothing)
	checkPaused(t, err)
	for _, text := range []string{"flushed", "for another", noQuarantine} {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("%q lacks %q", err, text)
		}
	}
	_, err = s.open().TryLock(t.Context(), "try")
	if checkPaused(t, err); time.Since(flushed) > slack {
		t.Errorf("TryDo and TryLock have failed only after %v", time.Since(flushed))
	}

	type work = func(context.Context, *distlock.Lock) error
	nightly := s.open().Client
	var calls sync.WaitGroup
	defer calls.Wait()
	for name, call := range map[string]func(context.Context, work) error{
		"Do":   func(ctx context.Context, f work) error { return distlock.Do(ctx, busy, "do", f) },
		"Lead": func(ctx context.Context, f work) error { return distlock.Lead(ctx, busy, "lead", f) },
		"Once": func(ctx context.Context, f work) error {
			return errorOf(distlock.Once(ctx, busy, "once", time.Hour, f))
		},
		"TryDo": func(ctx context.Context, f work) error { return errorOf(distlock.TryDo(ctx, nightly, "try", f)) },
		"Repeat": func(ctx context.Context, f work) error {
			return distlock.Repeat(ctx, busy, "repeat", distlock.Every(5*time.Second), func(ctx context.Context, l *distlock.Lock, _ time.Time) error { return f(ctx, l) })
		},
	} {
		calls.Go(func() {
			ctx, stop := context.WithTimeout(t.Context(), usualPause+patience)
			defer stop()
			var ran atomic.Bool
			err := call(ctx, func(context.Context, *distlock.Lock) error {
				if after := time.Since(flushed); after < usualPause {
					t.Errorf("%s has run %v after the flush", name, after)
				}
				ran.Store(true)
				stop()
				return nil
			})
			if !ran.Load() {
				t.Errorf("%s has not run: %v", name, err)
			}
		})
	}
}
