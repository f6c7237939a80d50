//go:build linux

package demo

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
	"example.com/distlock/redisbackend"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == ActorCommand {
		ActorMain(context.Background(), os.Stdin, os.Stdout)
		return
	}
	os.Setenv("GORACE", "halt_on_error=1 atexit_sleep_ms=0") // a data race in an actor ends its scene
	logging.Disable()
	nodeTimeout, increments = 500*time.Millisecond, 4
	testbed.Main(m)
}

func allTakes() (takes []take) {
	for _, st := range stories {
		takes = append(takes, st.takes(everyBackend)...)
	}
	return takes
}

func (t take) id() string { return t.story + ": " + t.name() }

// quick reports whether a take is a part of the tests. The others start ZooKeeper or etcd for
// themselves, wait for long, or need a quiet machine. `make demo` plays them.
func quick(t take) bool {
	if slices.Contains(consensus, t.backend) {
		return t.story == "fairness" || t.story == "pause"
	}
	return !strings.Contains(t.title, "slew") && !strings.Contains(t.title, "step back") && !strings.HasPrefix(t.title, "The only server forgets")
}

var allScenes = flag.Bool("all", false, "let TestQuickScenes and TestPage play the other scenes, too")

func testPool(t *testing.T, cfg Config) *pool {
	p := newPool(cfg)
	t.Cleanup(func() {
		if err := p.close(); err != nil {
			t.Error(err)
		}
	})
	return p
}

func playTake(t *testing.T, p *pool, tk take, sabotage func(*setup)) (timeline string, err error) {
	var out strings.Builder
	s := newStage(t.Context(), p, printer{&out}, tk.backend)
	s.sabotage = sabotage
	var frames []*frame
	if slices.ContainsFunc(animations, func(st story) bool { return st.name == tk.story }) {
		s.page = func(r report) {
			if r.Frame != nil {
				frames = append(frames, r.Frame)
			}
		}
	}
	if _, err = s.play(tk.scene); err == nil && s.page != nil {
		err = checkFrames(tk, frames)
	}
	if _, missing := errors.AsType[*testbed.MissingError](err); missing {
		testbed.Missing(t, err.Error())
	}
	return out.String(), err
}

// checkFrames compares what the page would draw with what the scene has found.
func checkFrames(tk take, frames []*frame) error {
	if tk.holders == "" {
		return nil
	}
	broken := tk.holders != one
	if shown := slices.ContainsFunc(frames, func(f *frame) bool { return f.TwoHolders }); shown != broken {
		return fmt.Errorf("the attack ends with %s holders, but TwoHolders is %t", tk.holders, shown)
	}
	last := frames[len(frames)-1]
	db := last.Database
	if (*db.Fenced != *db.Unfenced) != broken || (db.Refused == "A") != broken {
		return fmt.Errorf("the last frame has the balances %d and %d, and a refusal of %q", *db.Fenced, *db.Unfenced, db.Refused)
	}
	for _, a := range last.Actors {
		if a.Acts && a.Token == db.Token && slices.ContainsFunc(last.Servers, func(v serverView) bool { return v.Owner == a.Name }) {
			return nil
		}
	}
	return fmt.Errorf("in the last frame, nobody has both a key and the token of the fence: %+v", last)
}

func TestQuickScenes(t *testing.T) {
	tier.Slow(t)
	p := testPool(t, Config{ZooKeeper: testbed.ZooKeeper(t, 1).Addrs(), Etcd: testbed.Etcd(t, 1).Addrs()})
	tests := newSideBySide()
	defer tests.Wait()
	for _, tk := range allTakes() {
		if quick(tk) || *allScenes {
			tests.run(t, tk.id(), func(t *testing.T) {
				if timeline, err := playTake(t, p, tk, nil); err != nil {
					t.Errorf("%v\n%s", err, timeline)
				}
			})
		}
	}
}

// sideBySide runs subtests. Scenes mostly wait, so more can run at once than t.Parallel allows on a
// small machine.
type sideBySide struct {
	sync.WaitGroup
	running chan struct{}
}

func newSideBySide() *sideBySide { return &sideBySide{running: make(chan struct{}, 4)} }

func (s *sideBySide) run(t *testing.T, name string, f func(*testing.T)) {
	s.running <- struct{}{}
	s.Go(func() {
		defer func() { <-s.running }()
		t.Run(name, f)
	})
}

// A scene must not tell what has not happened.
func TestSabotage(t *testing.T) {
	tier.Slow(t)
	var (
		noExclusion  = func(su *setup) { su.Lock += su.Name }
		noWait       = func(su *setup) { su.ReplicaAck = redisbackend.ReplicaAck{} }
		noQuarantine = func(su *setup) { su.Quarantine = 0 }
		shortLease   = func(su *setup) { su.TTL /= 2 }
	)
	p, takes := testPool(t, Config{}), allTakes()
	tests := newSideBySide()
	defer tests.Wait()
	for _, c := range []struct {
		id       string
		sabotage func(*setup)
		want     string
	}{
		{"oversell: All processes share a distributed lock (Redis)", noExclusion, "items were sold"},
		{"watchdog: With a watchdog (Redis)", noExclusion, "B got the lock during A's work"},
		{"reentry: distlock with the option Reentrant (Redis)", noExclusion, "should be taken"},
		{"counter: With distlock.Do: lock, increment, unlock (Redis)", func(su *setup) { su.Backend = "" }, "the counter is"},
		{"redlock: 3 of 5 nodes are taken (Redlock)", noExclusion, "but got none"},
		{"redlock: All nodes are free (Redlock)", shortLease, "the lock is valid for"},
		{"pause: The holder freezes before its write (Redis)", noExclusion, "before A's lease was over"},
		{"partition: The holder is cut off (Redis)", noExclusion, "after B got the lock"},
		{"clock: Clocks slew by 8.3 % (Redis)", noExclusion, "more than the clocks explain"},
		{"failover: A server dies after the grant (Redis)", noExclusion, "should be taken"},
		{"failover: WAIT 1; the replica lags (Redis)", noWait, "no replica has"},
		{"amnesia: The same, but the node is in quarantine (Redlock)", noQuarantine, "after B got the lock"},
	} {
		tests.run(t, c.id, func(t *testing.T) {
			tk := takes[slices.IndexFunc(takes, func(tk take) bool { return tk.id() == c.id })]
			if timeline, err := playTake(t, p, tk, c.sabotage); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got error %v, want one with %q\n%s", err, c.want, timeline)
			}
		})
	}
}

func TestFenceThatForgets(t *testing.T) {
	tier.Slow(t)
	timeline, err := playTake(t, testPool(t, Config{}), take{backend: onRedis, holders: two, play: func(s *stage) string {
		_, err := s.db.Exec(`CREATE TRIGGER forget AFTER INSERT ON distlock_fence BEGIN DELETE FROM distlock_fence; END`)
		s.must(err)
		return failover.scenes[0].play(s)
	}}, nil)
	if err == nil || !strings.Contains(err.Error(), "a later holder") || strings.Contains(timeline, "REFUSES") {
		t.Errorf("got error %v, want one about the fence\n%s", err, timeline)
	}
}

func TestOneGivenRedis(t *testing.T) {
	tier.Slow(t)
	addr := testbed.Redis(t, testbed.Own()).Addr()
	databases := dialRedis(slices.Repeat([]string{addr}, redlockNodes), true)
	for _, db := range databases {
		defer db.Close()
		db.Set(t.Context(), "lock", "the user's", 0)
	}
	t.Setenv("PATH", "") // no server can be started
	var out strings.Builder
	err := Run(t.Context(), Config{Stories: []string{"reentry", "redlock"}, Redis: []string{addr}}, &out)
	if err != nil || strings.Count(out.String(), "ISOLATION") != len(redlock.scenes) {
		t.Errorf("got error %v, want none, and a warning in each scene of Redlock\n%s", err, &out)
	}
	out.Reset()
	err = Run(t.Context(), Config{Stories: []string{"failover", "amnesia"}, Backends: []string{"redis"}, Redis: []string{addr}}, &out)
	if err == nil || !strings.Contains(out.String(), "| failed") || strings.Contains(out.String(), addr) {
		t.Errorf("got error %v; stories that harm servers must not use the given one\n%s", err, &out)
	}
	for i, db := range databases {
		keys := slices.DeleteFunc(db.Keys(t.Context(), "*").Val(), func(key string) bool { return db.PTTL(t.Context(), key).Val() > 0 })
		if fmt.Sprint(keys) != "[lock]" || db.Get(t.Context(), "lock").Val() != "the user's" {
			t.Errorf("database %d has the permanent keys %q, want only the user's, unchanged", i, keys)
		}
	}
}

func TestInterruptEndsFrozenActor(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var ended <-chan struct{}
	s := newStage(ctx, nil, printer{t.Output()}, "")
	_, err := s.play(scene{play: func(s *stage) string {
		a := s.actor("A", role{})
		ended = a.process.Done()
		a.freeze()
		cancel()
		s.sleep(time.Hour)
		return ""
	}})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got error %v, want Canceled", err)
	}
	select {
	case <-ended:
	default:
		t.Error("the process has not ended")
	}
	if _, err := os.Stat(s.db.path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the database was not removed: %v", err)
	}
}

func TestDocs(t *testing.T) {
	doc, err := os.ReadFile("../../../../docs/reference/demo.md")
	if want := table(attackRows(allTakes())) + "\n" + attackLegend; err != nil || !strings.Contains(string(doc), want) {
		t.Errorf("docs/reference/demo.md#attacks (error: %v) must contain:\n%s", err, want)
	}
}
