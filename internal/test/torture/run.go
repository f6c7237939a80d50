//go:build linux

package torture

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/test/expect"
)

// A Target is a deployment whose servers are running.
type Target struct {
	OwnURLs    []string // one for each of the Workers, if they have their own credentials; faultproxy.Remote may hide their hosts
	URL        string
	Servers    []string // each address to which a client may connect
	NameServer string   // the UDP address for the URL's host names, if it has any
	TTL        time.Duration
	Faults     []Fault // of the servers
	NoDetach   bool    // the backend lacks Detach and Extend

	// Recovery is how long the deployment may need after its last fault, besides two TTLs.
	Recovery time.Duration

	// Age makes the server's counter for a name old, and says how. Run calls it before each round. It
	// may be nil.
	Age func(t *testing.T, name string) string

	// Leftovers returns what the servers have besides marks and their permanent records.
	Leftovers func(*testing.T) []string
}

// Options configure a run.
type Options struct {
	Name     string // of the deployment; it varies the schedule
	Seed     uint64
	Duration time.Duration // no round begins after it
	Dir      string        // gets the history and the logs; Run removes it if the test passes
}

const (
	// Workers is the number of worker processes.
	Workers = 4

	// patience is what a wait allows for reconnecting, and for a busy machine.
	patience = 15 * time.Second
)

type run struct {
	Target
	Options
	clock    clock
	journal  *journal
	machines []*machine
	observer *distlock.Client // has no faults of its own
	sharing  bool             // the backend has shared locks
	report   *Report
	findings []finding // of the registers, of the overlap and of wait; history.check has the others
}

// Run tortures a target. It adds its figures to report when the test ends, even if that fails.
func Run(t *testing.T, target Target, o Options, report *Report) {
	r := &run{Target: target, Options: o, clock: newClock(), report: report}
	must(t, os.RemoveAll(o.Dir))
	must(t, os.MkdirAll(o.Dir, 0o755))
	var err error
	r.journal, err = newJournal(filepath.Join(o.Dir, "history.jsonl"))
	must(t, err)
	t.Cleanup(func() { r.conclude(t) }) // after the workers have ended

	r.observer, err = distlock.Open(t.Context(), r.URL, distlock.WithTTL(r.TTL))
	must(t, err)
	defer r.observer.Close()
	_, err = distlock.TryDo(t.Context(), r.observer, "probe", func(context.Context, *distlock.Lock) error { return nil }, distlock.Shared())
	r.sharing = !errors.Is(err, distlock.ErrUnsupported) // a quarantine may cause other errors

	name := fnv.New64()
	name.Write([]byte(o.Name))
	d := newDice(o.Seed, name.Sum64())
	store := serveStore(t)
	for i := range Workers {
		s := settings{Name: workerName(i), Seed: d.Uint64(), Clock: r.clock, URL: r.URL, NameServer: r.NameServer, Store: store, TTL: r.TTL, HandOff: i%2 == 0, Sharing: r.sharing, NoDetach: r.NoDetach}
		if r.OwnURLs != nil {
			s.URL = r.OwnURLs[i]
		}
		r.machines = append(r.machines, newMachine(t, s, r.Servers, o.Dir, r.journal))
		r.Faults = slices.Concat(r.Faults, networkFaults(r.machines[i]))
	}
	r.Faults = slices.Concat(r.Faults, processFaults(r.machines))

	for round := 1; round == 1 || r.left() > r.TTL; round++ {
		if r.round(t, round, plan(d, r.Faults, r.TTL)); t.Failed() {
			return
		}
	}
	for _, m := range r.machines {
		m.end(t, command{Leave: true})
	}
	must(t, r.observer.Close())
	r.wait(t, "data left after Close", func() []string { return r.Leftovers(t) })
}

func (r *run) left() time.Duration { return r.Duration - time.Duration(r.clock.now()) }

// round lets the workers work through a storm of faults. Then they must get locks again, and leave
// none behind when they rest. Their Clients stay open, so a lock that one has forgotten stays too.
func (r *run) round(t *testing.T, round int, lanes [][]planned) {
	if r.Age != nil {
		for _, name := range NewNames(round) {
			now := r.clock.now()
			r.journal.add(entry{Fault: &fault{Kind: "counter aged", Detail: r.Age(t, name), From: now, Until: now}})
		}
	}
	enter := func(name string) { r.journal.add(entry{Phase: &phase{round, name, r.clock.now()}}) }
	enter("start")
	r.sendAll(t, command{Work: round})
	r.awaitGrants(t, round)

	enter("faults")
	end := time.Now().Add(min(stormLength*r.TTL, max(r.left(), 2*r.TTL)))
	var storm sync.WaitGroup
	for _, lane := range lanes {
		storm.Go(func() {
			t.Run(fmt.Sprint("round ", round, ", ", lane[0].Lane), func(t *testing.T) { r.follow(t, round, lane, end) })
		})
	}
	if storm.Wait(); t.Failed() {
		return
	}
	enter("recovery")
	healed := time.Now()
	r.awaitGrants(t, round)
	r.report.addRound(r.Name, round, time.Since(healed))

	enter("rest")
	r.journal.await(r.names(), func(e entry) []string { return []string{e.Rested} })
	r.sendAll(t, command{Rest: true})
	r.wait(t, "workers whose calls do not return", r.journal.missing)
	r.wait(t, "locks that nobody holds", func() (left []string) {
		for lock, err := range r.observer.Locks(t.Context(), "") {
			if err != nil {
				return []string{err.Error()}
			}
			left = append(left, fmt.Sprintf("%+v", lock))
		}
		return left
	})

	h := r.journal.endRound()
	found, err := h.checkRegisters(r.Dir)
	must(t, err)
	r.findings = append(r.findings, found...)
	h.skips = nil // their jobs may have run in earlier rounds
	if len(found) > 0 || slices.ContainsFunc(h.check(r.TTL), func(f finding) bool { return f.cause == nil }) {
		t.Fail() // conclude says why
	}
}

// follow causes the faults of a lane until the end of the storm.
func (r *run) follow(t *testing.T, round int, lane []planned, end time.Time) {
	for _, p := range lane {
		if time.Sleep(min(p.pause, time.Until(end))); time.Until(end) < r.TTL/10 {
			return
		}
		func() {
			s := &Step{T: t, Rand: newDice(p.seed, 0).Rand, Round: round, Length: min(p.length, time.Until(end))}
			begin := func(kind string) { s.record = &fault{Kind: kind, From: r.clock.now()} }
			finish := func() {
				s.record.Until = r.clock.now()
				r.journal.add(entry{Fault: s.record})
			}
			s.next = func(kind string) { finish(); begin(kind) }
			begin(p.Kind)
			defer finish() // even if Cause fails the test
			for _, m := range r.machines {
				s.links = append(s.links, m.links)
			}
			p.Cause(s)
		}()
	}
}

// awaitGrants waits until each worker has had a hot lock and has renewed a lock, each hot lock has had
// a holder, a job and a period were marked, DoAll has run, a detached lock was extended, and each shared name has had a
// sharer and an exclusive holder.
func (r *run) awaitGrants(t *testing.T, round int) {
	wanted := slices.Concat(r.names(), HotNames(round), []string{leaderName, "a job", aPeriod, "DoAll"})
	if !r.NoDetach {
		wanted = append(wanted, "Extend")
	}
	if r.sharing {
		for _, name := range SharedNames(round) {
			wanted = append(wanted, "a sharer of "+name, "an exclusive holder of "+name)
		}
	}
	for _, name := range r.names() {
		wanted = append(wanted, "a renewal of "+name)
	}
	r.journal.await(wanted, r.progress(round))
	r.wait(t, "no progress", func() []string {
		return slices.DeleteFunc(r.journal.missing(), func(key string) bool { return key == aPeriod })
	})
	if len(r.journal.missing()) > 0 {
		r.makeRoomForPeriod(t, round)
	}
}

const aPeriod = "a period"

// makeRoomForPeriod pauses all other calls until the journal has the period that it waits for. A new job makes about 80
// requests until then, one after the other. On servers that the calls saturate, that takes longer than most replicas live.
func (r *run) makeRoomForPeriod(t *testing.T, round int) {
	r.sendAll(t, command{Calm: true})
	r.wait(t, "no progress", r.journal.missing)

	// The faults or the cancellation that follow must meet busy workers.
	r.journal.await(r.names(), r.progress(round))
	r.sendAll(t, command{Resume: true})
	r.wait(t, "no progress", r.journal.missing)
}

// progress returns a function that says which kinds of progress an entry shows, counted from now.
func (r *run) progress(round int) func(entry) []string {
	since, hot := r.clock.now(), HotNames(round)
	return func(e entry) (keys []string) {
		if o := e.Outcome; o != nil && o.Done && o.At > since {
			return []string{aPeriod}
		}
		h := e.Hold
		if h == nil || !h.valid() || h.Until < since {
			return nil
		}
		if h.Extended > since {
			return []string{"Extend"}
		}
		if h.Keeper == "" && h.Until > h.From.add(r.TTL) && h.Until > r.clock.now() {
			keys = append(keys, "a renewal of "+h.Worker)
		}
		if h.From > since {
			holder := "an exclusive holder of "
			if h.shared() {
				holder = "a sharer of "
			}
			keys = append(keys, h.Call, holder+h.Name)
		}
		switch {
		case h.Name == leaderName: // a new leader, or a renewal
			return append(keys, leaderName)
		case h.From > since && h.Marked:
			return append(keys, "a job")
		case h.From > since && slices.Contains(hot, h.Name):
			return append(keys, h.Worker, h.Name)
		}
		return keys
	}
}

// wait ends the test unless pending returns nothing within the time for a recovery.
func (r *run) wait(t *testing.T, what string, pending func() []string) {
	t.Helper()
	limit := 2*r.TTL + r.Recovery + patience
	for began, deadline := r.clock.now(), time.Now().Add(limit); ; time.Sleep(50 * time.Millisecond) {
		left := pending()
		if len(left) == 0 {
			return
		}
		if time.Now().After(deadline) {
			for _, m := range r.machines {
				m.checkRunning(t)
			}
			r.findings = append(r.findings, finding{at: r.clock.now(), kind: what, detail: fmt.Sprintf("%q, for %v since %v", left, limit, began)})
			for _, m := range r.machines {
				m.dump()
			}
			t.FailNow() // conclude says why
		}
	}
}

func (r *run) names() (names []string) {
	for _, m := range r.machines {
		names = append(names, m.settings.Name)
	}
	return names
}

func (r *run) sendAll(t *testing.T, c command) {
	for _, m := range r.machines {
		m.send(t, c)
	}
}

// conclude checks the whole history, and keeps it if the test has failed.
func (r *run) conclude(t *testing.T) {
	h, err := r.journal.close()
	must(t, err)
	if !t.Failed() { // otherwise the run may have ended before the sharers could meet
		r.findings = append(r.findings, h.checkOverlap(r.clock.now())...)
	}
	findings := slices.Concat(h.check(r.TTL), h.checkUsualSignal(r.TTL, r.clock.now()), r.findings)
	r.report.add(h, findings, time.Duration(r.clock.now()))
	shown := map[string]int{}
	for _, f := range findings {
		if f.cause == nil {
			if shown[f.kind]++; shown[f.kind] <= 3 {
				t.Errorf("at %v, %v", f.at, f)
			}
		}
	}
	if !t.Failed() {
		must(t, os.RemoveAll(r.Dir))
		return
	}
	title := fmt.Sprintf("%s, with a TTL of %v\nto repeat: make torture DURATION=%v SEED=%d RUN='^%[1]s$'", r.Name, r.TTL, r.Duration, r.Seed)
	must(t, os.WriteFile(filepath.Join(r.Dir, "timeline.txt"), timeline(title, h, findings), 0o644))
	t.Logf("%s\nthe history, the timeline and the logs are in %s", title, r.Dir)
}

var must = expect.NoError
