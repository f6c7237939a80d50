package conformance

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/harness/headroom"
	"example.com/distlock/internal/serverurl"
)

// A urlRun is one run of the suite on the servers of a URL.
type urlRun struct {
	url      *serverurl.URL // its Scope contains those of the cases
	caps     driver.Capabilities
	ttl      time.Duration
	unshared bool        // the driver claims Sharing, but the server is too old for it
	listErr  error       // why the cases cannot list locks or count keys
	dials    atomic.Bool // a driver has used the URL's Dial
	waited   atomic.Bool // a probe has got its lock only after a brief pause
	budget   *budget
	cases    []Case
	notes    []string

	mu        sync.Mutex
	scopes    []*serverurl.URL // those that are in use
	lateNotes []string         // from the cases
}

const (
	probeName = "probe"

	answerTimeout = 4 * time.Second // for the first lock, and for its release
	wipeTimeout   = 5 * time.Minute // Redis visits all keys of its database
)

// newURLRun tries the servers, and chooses the cases. Unless it fails, the caller must call run.
func newURLRun(ctx context.Context, u *serverurl.URL, areas []string) (*urlRun, error) {
	for _, area := range areas {
		if !slices.ContainsFunc(Cases(), func(c Case) bool { return c.area() == area }) {
			return nil, fmt.Errorf("no case has the area %.40q", area)
		}
	}
	r := &urlRun{url: u.Without("min_idle_conns")}
	r.url.Scope = admin.NewScope("test")
	var err error
	if r.budget, err = newBudget(headroom.Ask(ctx, r.url)); err != nil {
		return nil, err
	}
	if err := r.measureWithoutPauses(ctx); err != nil {
		_, _ = r.wipe(ctx, answerTimeout/2) // probably nothing was written
		return nil, fmt.Errorf("cannot use %s: %w", u, err)
	}
	if u.Scheme.Opaque && !r.dials.Load() && len(areas) == 0 && slices.ContainsFunc(u.Hosts, hasPort) {
		return nil, errors.New("the driver does not connect through driver.Config.Dial, so the suite cannot cut or delay its connections; " +
			"to run the other cases, name their areas")
	}
	r.choose(areas)
	if r.budget != nil {
		r.notef("the cases keep within %d connections, to leave room for the server's other users", r.budget.size)
	}
	return r, nil
}

func hasPort(host string) bool {
	_, _, err := net.SplitHostPort(host)
	return err == nil
}

func (r *urlRun) notef(format string, args ...any) {
	r.notes = append(r.notes, fmt.Sprintf(format, args...))
}

func (r *urlRun) addLateNote(note string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lateNotes = append(r.lateNotes, note)
}

// newScope returns the URL with a scope that nobody has used. All have the same length, so a prefix
// that is too long fails before the first case.
func (r *urlRun) newScope() *serverurl.URL {
	r.mu.Lock()
	defer r.mu.Unlock()
	u := *r.url
	u.Scope += fmt.Sprintf("/%03d", len(r.scopes))
	r.scopes = append(r.scopes, &u)
	return &u
}

// probe acquires and releases a lock. Then it calls f, unless that is nil.
func (r *urlRun) probe(ctx context.Context, f func(*distlock.Client, driver.Driver) error) error {
	first, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	u := *r.newScope()
	if u.Scheme.Opaque {
		u.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			r.dials.Store(true)
			return new(net.Dialer).DialContext(ctx, network, address)
		}
	}
	l, d, err := openClient(first, &u, quiet, distlock.WithReleaseTimeout(answerTimeout), distlock.WithObserver(r.noteWait))
	if err != nil {
		return err
	}
	defer l.Close()
	switch err := lockAndUnlock(first, l); {
	case errors.Is(err, context.DeadlineExceeded) && first.Err() != nil:
		return fmt.Errorf("no answer within %v", answerTimeout)
	case err != nil, f == nil:
		return err
	}
	return f(l, d)
}

func (r *urlRun) noteWait(_ context.Context, ev distlock.Event) {
	if ev.Kind == distlock.EventAcquired && ev.Attempts > 1 {
		r.waited.Store(true)
	}
}

func lockAndUnlock(ctx context.Context, l *distlock.Client) error {
	lk, err := l.TryLock(ctx, probeName)
	if err == nil {
		err = lk.Unlock()
	}
	if e, ok := errors.AsType[*distlock.Error](err); ok {
		return e.Err // the lock's name means nothing to the user
	}
	return err
}

// measureWithoutPauses calls measure. It turns the quarantine off if each new prefix begins with a pause, as with a
// chosen length, or on a server that was once flushed or promoted.
func (r *urlRun) measureWithoutPauses(ctx context.Context) error {
	for range 3 { // the brief pauses of a new server stop after a few seconds
		err := r.measure(ctx)
		if quarantine.In(err) != nil {
			break
		}
		if !r.waited.Swap(false) || err != nil {
			return err
		}
	}
	r.url = r.url.With("quarantine", "0")
	r.notef("the quarantine is off, since the prefix of each case would begin with one")
	return r.measure(ctx)
}

// measure finds the capabilities and the TTL.
func (r *urlRun) measure(ctx context.Context) error {
	return r.probe(ctx, func(l *distlock.Client, d driver.Driver) error {
		ctx, cancel := context.WithTimeout(ctx, 2*answerTimeout)
		defer cancel()
		cycle := time.Hour // two round trips
		for range 3 {
			began := time.Now()
			if err := lockAndUnlock(ctx, l); err != nil {
				return err
			}
			cycle = min(cycle, time.Since(began))
		}
		// A Client's first call takes a dozen round trips, and TryLock allows a third of the TTL.
		r.caps = d.Capabilities()
		r.ttl = max(2*time.Second, r.caps.MinTTL, roundUp(30*cycle, time.Second))
		if sessions, ok := d.(driver.SessionDriver); ok {
			// These servers write to disk, and may grant more than the client asks for.
			s, granted, err := sessions.OpenSession(ctx, max(r.ttl, 4*time.Second))
			if err != nil {
				return err
			}
			r.ttl = granted.TTL
			_ = s.End(ctx) // after an error the session expires
		}
		if r.caps.Sharing && !r.url.Scheme.Opaque { // Redis 6.0 has no shared locks
			lk, err := l.TryLock(ctx, probeName, distlock.Shared())
			if err == nil {
				_ = lk.Unlock() // after an error the lock expires
			} else if errors.Is(err, distlock.ErrUnsupported) {
				r.caps.Sharing, r.unshared = false, true
			}
		}
		if r.caps.List { // Redis may not allow it, or have millions of keys to visit
			ctx, cancel := context.WithTimeout(ctx, 2*time.Second+10*cycle)
			defer cancel()
			for _, err := range l.Locks(ctx, "") {
				r.listErr = err
			}
		}
		if r.url.Scheme.Opaque {
			return r.checkPrefixes(ctx, l, r.scopes[len(r.scopes)-1].Scope) // that of this probe
		}
		return nil
	})
}

// checkPrefixes returns an error if a lock of l, which has this scope, also blocks a name under another prefix. The cases
// would then see each other's locks, and those of the server's users.
func (r *urlRun) checkPrefixes(ctx context.Context, l *distlock.Client, scope string) error {
	names := []string{probeName, "x" + probeName, "x/" + probeName, "x:" + probeName}
	return distlock.DoAll(ctx, l, names, func(ctx context.Context, locks []*distlock.Lock) (err error) {
		for _, separator := range []string{"", "/", ":"} {
			longer := *r.url
			longer.Scope = scope + separator + "x"
			other, _, err := openClient(ctx, &longer, quiet)
			if err == nil { // a driver may refuse such a prefix
				err = lockAndUnlock(ctx, other)
				_ = other.Close() // its lock would expire
			}
			if errors.Is(err, distlock.ErrHeld) {
				return errors.New("a lock is also held under another prefix; the driver ignores driver.Config.Prefix, or just joins it to the name")
			}
		}
		for _, lock := range locks { // DoAll would only log a release that the driver refuses
			err = errors.Join(err, lock.Unlock())
		}
		return err
	})
}

// choose selects the cases that can run.
func (r *urlRun) choose(areas []string) {
	h := r.harness(*r.url, nil)
	opaque := r.url.Scheme.Opaque
	var foreign, unsupported, unlisted, undialed, unremoved int
	for _, c := range Cases() {
		switch {
		case len(areas) > 0 && !slices.Contains(areas, c.area()):
		case !c.Applies(r.caps), r.unshared && (c.Name == "driver/static-capabilities" || c.Name == "driver/interfaces"):
			foreign++
		case len(c.Missing(h)) > 0, opaque && c.has(counts.what), opaque && c.has(expires.what) && r.caps.SharedSession:
			unsupported++
		case opaque && !r.dials.Load() && (c.has(partitions.what) || c.has(delays.what)):
			undialed++
		case !r.caps.Inspect && c.has(expires.what):
			unremoved++
		case r.listErr != nil && (c.has(lists.what) || c.has(counts.what)):
			unlisted++
		default:
			r.cases = append(r.cases, c)
		}
	}
	r.notef("%d cases with a TTL of %v, under %s inside the URL's prefix", len(r.cases), r.ttl, r.url.Scope)
	if foreign > 0 {
		r.notef("not run: %d for backends with other capabilities", foreign)
	}
	if unsupported > 0 {
		r.notef("not run: %d that need more than a URL, such as a restart, other credentials or a second process", unsupported)
	}
	if undialed > 0 {
		r.notef("not run: %d that cut or delay connections, since the driver does not connect through driver.Config.Dial", undialed)
	}
	if unremoved > 0 {
		r.notef("not run: %d that take a lock from its holder, since the driver is no driver.Inspector", unremoved)
	}
	if unlisted > 0 {
		r.notef("not run: %d that list locks or keys, which is not allowed or slow here: %v", unlisted, r.listErr)
	}
}

// run calls runCase for each case, which must call trials, and then removes their data. It stops early if ctx ends or the
// server no longer answers. The notes are new ones.
func (r *urlRun) run(ctx context.Context, runCase func(ctx context.Context, c Case, trials func(testing.TB)) (passed bool)) (notes []string, err error) {
	w := usualWorkers
	switch s := r.url.Scheme; {
	case s.Name == "zookeeper", s.Opaque: // by default, ZooKeeper allows 60 connections from a machine, and PostgreSQL 100 in all
		w = workers{waiting: 6, busy: 2}
	case s.Name == "etcd": // each Client may cost it the slow check of a password
		w = workers{waiting: 6, busy: 1}
	}
	w = workers{waiting: r.budget.atOnce(w.waiting, 4), busy: r.budget.atOnce(w.busy, 20)}
	running, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	m := new(monitor)
	defer m.watchProcess()()
	stopWatching := m.watchServer(running, nil, r.harness(*r.newScope(), func(error) {}))
	tooLarge := scheduleWithinBudget(r.cases, w, func(c Case, awaitQuiet func()) (fitted bool) {
		ctx, stopCase := context.WithCancelCause(running)
		defer stopCase(nil)
		trials := func(t testing.TB) { c.runTrials(ctx, t, r.harness(*r.newScope(), stopCase), m, awaitQuiet) }
		if running.Err() != nil || runCase(ctx, c, trials) || running.Err() != nil {
			return true
		}
		if ctx.Err() != nil {
			return false
		}
		if err := persist(running, func() error { return r.probe(running, nil) }); err != nil {
			stop(fmt.Errorf("%s no longer works: %w", r.url, err))
		}
		return true
	})
	stopWatching()
	r.addLateNote(m.summary(len(r.cases) - len(tooLarge)))
	if len(tooLarge) > 0 {
		r.addLateNote(fmt.Sprintf("not run: %d that need more connections than %d", len(tooLarge), r.budget.size))
	}
	r.mu.Lock()
	notes = r.lateNotes
	r.mu.Unlock()
	stopped, timeout := context.Cause(running), wipeTimeout
	if stopped != nil && ctx.Err() == nil {
		timeout = 4 * answerTimeout // the server may come back
	}
	note, err := r.wipe(ctx, timeout)
	if note != "" {
		notes = append(notes, note)
	}
	return notes, errors.Join(stopped, err)
}

// wipe removes the data of the run, even if ctx has ended. note says what stays, if anything.
func (r *urlRun) wipe(ctx context.Context, timeout time.Duration) (note string, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	if r.url.Scheme.Opaque {
		err = r.wipeEach(ctx)
	} else if err = wipeScope(ctx, r.url); errors.Is(err, admin.ErrRestExpires) {
		note, err = err.Error()+", within three minutes", r.wipeEach(ctx)
	}
	if err != nil {
		return "", fmt.Errorf("data may be left under %s inside the URL's prefix: %w", r.url.Scope, err)
	}
	return note, nil
}

// wipeEach wipes scopes on a server that cannot search for them.
func (r *urlRun) wipeEach(ctx context.Context) error {
	parallel := r.budget.atOnce(8, 2)
	for some := range slices.Chunk(r.scopes, parallel) {
		errs := make([]error, len(some))
		var wg sync.WaitGroup
		for i, u := range some {
			wg.Go(func() { errs[i] = wipeScope(ctx, u) })
		}
		wg.Wait()
		for _, err := range errs {
			if err != nil && !errors.Is(err, admin.ErrRestExpires) {
				return err
			}
		}
	}
	return nil
}

func wipeScope(ctx context.Context, u *serverurl.URL) error {
	return persist(ctx, func() error { return admin.Wipe(ctx, u) })
}
