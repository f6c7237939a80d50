package conformance

import (
	"context"
	"crypto/rand"
	"errors"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/serverurl"
	_ "example.com/distlock/membackend"
)

func TestRunURL(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: waits for leases in real time")
	}
	t.Parallel()
	RunURL(t, "memory://"+t.Name(), "driver", "lead")
}

// A wiper records the scopes that are wiped.
type wiper struct {
	driver.Driver
	wiped func()
}

func (w wiper) Wipe(ctx context.Context) error {
	if ctx.Err() == nil {
		w.wiped()
	}
	return nil
}

// A plantedRun runs cases of its own in memory.
type plantedRun struct {
	*urlRun
	down  error // of the server
	wiped bool
}

func newPlantedRun(t *testing.T) *plantedRun {
	u, err := serverurl.Parse("memory://" + rand.Text())
	if err != nil {
		t.Fatal(err)
	}
	r := &plantedRun{}
	if r.urlRun, err = newURLRun(t.Context(), u, nil); err != nil {
		t.Fatal(err)
	}
	r.url.Scheme = &serverurl.Scheme{Name: "memory", Open: func(ctx context.Context, scoped *serverurl.URL) (driver.Driver, error) {
		d, err := u.Scheme.Open(ctx, scoped)
		if scoped.Scope == r.url.Scope {
			return wiper{d, func() { r.wiped = true }}, err
		}
		return d, errors.Join(err, r.down)
	}}
	return r
}

func (r *plantedRun) runCases(ctx context.Context, cases ...Case) (admin.ConformanceReport, error) {
	r.cases = cases
	return r.report(ctx, func(admin.ConformanceReport) {})
}

// A pausingDriver refuses its first request for a lock with pause, as a server does under a new prefix.
type pausingDriver struct {
	driver.Driver
	pause *quarantine.Error
}

func (d *pausingDriver) NewLock(r driver.Request) driver.Lock {
	l := pausingLock{d.Driver.NewLock(r), d.pause}
	d.pause = nil
	return l
}

type pausingLock struct {
	driver.Lock
	pause *quarantine.Error
}

func (l pausingLock) Acquire(ctx context.Context) (uint64, error) {
	if l.pause != nil {
		return 0, l.pause
	}
	return l.Lock.Acquire(ctx)
}

func TestRunKeepsTheQuarantineUnlessEachPrefixPauses(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		pause    quarantine.Error
		prefixes int // that begin with it
		want     string
	}{
		"no pause":       {},
		"new server":     {quarantine.Error{Brief: true}, 2, ""},
		"flushed server": {quarantine.Error{Brief: true}, 1000, "0"},
		"long pause":     {quarantine.Error{Left: time.Minute}, 1000, "0"},
	} {
		u, err := serverurl.Parse("memory://" + rand.Text())
		if err != nil {
			t.Fatal(err)
		}
		open := u.Scheme.Open
		u.Scheme = &serverurl.Scheme{Name: "memory", Open: func(ctx context.Context, u *serverurl.URL) (driver.Driver, error) {
			d, err := open(ctx, u)
			if c.prefixes--; c.prefixes >= 0 && u.Param("quarantine") != "0" {
				d = &pausingDriver{d, &c.pause}
			}
			return d, err
		}}
		r, err := newURLRun(t.Context(), u, nil)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if got := r.url.Param("quarantine"); got != c.want || strings.Contains(strings.Join(r.notes, " "), "quarantine is off") != (got == "0") {
			t.Errorf("%s: quarantine=%q, want %q; notes: %q", name, got, c.want, r.notes)
		}
	}
}

func TestReportHasFailures(t *testing.T) {
	t.Parallel()
	r, cleaned := newPlantedRun(t), false
	report, err := r.runCases(t.Context(),
		Case{Name: "planted/good", run: func(e *env) { e.unlock(e.take(e.locker(), "x")) }},
		Case{Name: "planted/bad", Rule: "A free lock is held.", run: func(e *env) {
			e.Cleanup(func() { cleaned = true })
			e.Cleanup(func() { e.Fatal("late") })
			e.refused(e.locker(), "x")
			e.Error("not reached")
		}},
	)
	if err != nil || report.Passed != 1 || report.Failed != 1 || report.NotRun != len(Cases())-2 || !cleaned || !r.wiped {
		t.Fatalf("%+v, %v; cleaned: %v, wiped: %v", report, err, cleaned, r.wiped)
	}
	f := report.Failures[0]
	if f.Name != "planted/bad" || f.Rule != "A free lock is held." || !strings.HasPrefix(f.Message, "two holders") || !strings.HasSuffix(f.Message, "holds\nlate") {
		t.Errorf("%+v", f)
	}
}

func TestInterruptedRunWipes(t *testing.T) {
	t.Parallel()
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	r := newPlantedRun(t)
	report, err := r.runCases(ctx, Case{Name: "planted/endless", run: func(e *env) {
		interrupt()
		e.await(nil, "nothing")
	}})
	if !errors.Is(err, context.Canceled) || report.NotRun != len(Cases()) || report.Failed != 0 || !r.wiped {
		t.Errorf("%+v, %v; wiped: %v", report, err, r.wiped)
	}
}

func TestRunStopsWithItsServer(t *testing.T) {
	t.Parallel()
	r := newPlantedRun(t)
	r.down = net.ErrClosed
	report, err := r.runCases(t.Context(), r.cases...)
	if !errors.Is(err, net.ErrClosed) || report.Failed > usualWorkers.waiting+usualWorkers.busy {
		t.Errorf("%d cases failed; %v", report.Failed, err)
	}
}

func TestCaseOverBudgetIsNoFailure(t *testing.T) {
	t.Parallel()
	r := newPlantedRun(t)
	r.budget = &budget{size: minBudget, open: map[string]int{}}
	r.url.Dial = func(context.Context, string, string) (net.Conn, error) {
		conn, _ := net.Pipe()
		return conn, nil
	}
	opens := func(n int) Case {
		return Case{Name: "planted/connections", run: func(e *env) {
			for range n {
				conn, err := e.h.(*urlHarness).url.Dial(e.ctx, "pipe", "server")
				if err != nil {
					e.Fatal(err)
				}
				e.Cleanup(func() { conn.Close() })
			}
		}}
	}
	report, err := r.runCases(t.Context(), opens(minBudget+1), opens(minBudget))
	if err != nil || report.Passed != 1 || report.Failed != 0 || !strings.Contains(strings.Join(report.Notes, "\n"), "1 that need more connections") {
		t.Errorf("%+v, %v", report, err)
	}
}

// A growing driver has more keys at each count.
type growing struct {
	driver.Driver
	count *admin.Count
	step  admin.Count
}

func (g growing) Capabilities() driver.Capabilities {
	c := g.Driver.Capabilities()
	c.Inspect, c.List, c.Sharing = false, false, false // the wrapper hides their methods
	return c
}

func (g growing) Count(context.Context) (admin.Count, error) {
	g.count.Keys += g.step.Keys
	g.count.EmptyDirs += g.step.EmptyDirs
	return *g.count, nil
}

// A server that keeps empty directories gets a note. They excuse no other keys.
func TestKeptDirectories(t *testing.T) {
	for step, failed := range map[admin.Count]int{{Keys: 50, EmptyDirs: 50}: 0, {Keys: 50, EmptyDirs: 49}: 1} {
		synctest.Test(t, func(t *testing.T) {
			r, count := newPlantedRun(t), &admin.Count{Keys: 2}
			open := r.url.Scheme.Open
			r.caps.Sharing = false
			r.url.Scheme.Open = func(ctx context.Context, u *serverurl.URL) (driver.Driver, error) {
				d, err := open(ctx, u)
				return growing{d, count, step}, err
			}
			report, err := r.runCases(t.Context(), growth()...)
			if err != nil || report.Failed != failed || !strings.Contains(strings.Join(report.Notes, "\n"), "set to keep them") {
				t.Errorf("%+v: %+v, %v; want %d failures and a note", step, report, err, failed)
			}
		})
	}
}

// hookedReleases is a driver that calls a function before each release, which fails with its error.
type hookedReleases struct {
	driver.Driver
	before func(name string) error
}

type hookedRelease struct {
	driver.Lock
	before func() error
}

func (hookedReleases) Capabilities() driver.Capabilities {
	return driver.Capabilities{Backend: "hooked"}
}

func (d hookedReleases) NewLock(r driver.Request) driver.Lock {
	return hookedRelease{d.Driver.NewLock(r), func() error { return d.before(r.Name) }}
}

func (l hookedRelease) Release(ctx context.Context) error {
	if err := l.before(); err != nil {
		return err
	}
	return l.Lock.Release(ctx)
}

// beginRun returns the error of newURLRun for a driver with hookedReleases.
func beginRun(t *testing.T, beforeRelease func(name string) error) (result error) {
	synctest.Test(t, func(t *testing.T) {
		u, err := serverurl.Parse("memory://" + rand.Text())
		if err != nil {
			t.Fatal(err)
		}
		open := u.Scheme.Open
		u.Scheme = &serverurl.Scheme{Name: "hooked", Opaque: true, Open: func(ctx context.Context, u *serverurl.URL) (driver.Driver, error) {
			d, err := open(ctx, u)
			return hookedReleases{d, beforeRelease}, err
		}}
		_, result = newURLRun(t.Context(), u, nil)
	})
	return result
}

func TestRunBeginsDespiteSlowReleases(t *testing.T) {
	t.Parallel()
	if err := beginRun(t, func(string) error { time.Sleep(700 * time.Millisecond); return nil }); err != nil {
		t.Error(err)
	}
}

func TestCheckOfPrefixesReportsFailedRelease(t *testing.T) {
	t.Parallel()
	refused := &driver.PermanentError{Err: errors.New("no slashes")}
	err := beginRun(t, func(name string) error {
		if strings.Contains(name, "/") {
			return refused
		}
		return nil
	})
	if !errors.Is(err, refused.Err) {
		t.Errorf("got %v, want the error of the release", err)
	}
}

func TestUnknownArea(t *testing.T) {
	t.Parallel()
	if _, err := newURLRun(t.Context(), nil, []string{"fences"}); err == nil || !strings.Contains(err.Error(), `"fences"`) {
		t.Errorf("got %v, want an error that names the area", err)
	}
}
