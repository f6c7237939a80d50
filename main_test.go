package distlock_test

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/memserver"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // the tests cause many warnings
	goleak.VerifyTestMain(m)
}

// Most tests run in virtual time on the in-memory backend: waiting for a TTL takes no real
// time, and timers fire exactly when they are due. The Store is strict: a test fails if the
// core breaks the contract of package driver.

const ttl = 3 * time.Second

// margin is the default safety margin for ttl.
const margin = ttl/100 + 2*time.Millisecond

// soon is longer than any prompt reply takes in virtual time.
const soon = 50 * time.Millisecond

var bg = context.Background()

// kind describes a kind of backend.
type kind struct {
	memserver.Options
	Quiet              bool // the server announces neither releases nor losses
	OneTTL             bool // all locks of a Client have the same TTL
	RenewalsPerTTL     int
	LocksPerSession    int
	MaxTTL, TTLQuantum time.Duration
}

// kinds are the kinds of backends on which the core must behave the same.
var kinds = map[string]kind{
	"queue":                      {},
	"poll":                       {Options: memserver.Options{Polling: true}},
	"poll without notifications": {Options: memserver.Options{Polling: true}, Quiet: true},
	"shared":                     {Options: memserver.Options{Sessions: true}},
	"shared poll":                {Options: memserver.Options{Sessions: true, Polling: true}},
	"single session":             {Options: memserver.Options{Sessions: true}, OneTTL: true, Quiet: true, RenewalsPerTTL: 6},
}

// env is a test with a Store and a kind of backend.
type env struct {
	*testing.T
	s *memserver.Store
	o kind
}

// slow skips a test under -short.
func slow(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("too slow for -short")
	}
}

// oneThread is for tests with hundreds of Clients in a bubble. In Go 1.26, the timers of a bubble share one context of the
// race detector, which crashes if two threads start timers that are already due.
func oneThread(t *testing.T) {
	before := runtime.GOMAXPROCS(1)
	t.Cleanup(func() { runtime.GOMAXPROCS(before) })
}

// each runs f for every kind of backend, in virtual time.
func each(t *testing.T, f func(e *env)) {
	t.Helper()
	for name, o := range kinds {
		t.Run(name, func(t *testing.T) { bubble(t, o, f) })
	}
}

// where runs f for the kinds of backends for which ok returns true.
func where(t *testing.T, ok func(kind) bool, f func(e *env)) {
	t.Helper()
	for name, o := range kinds {
		if ok(o) {
			t.Run(name, func(t *testing.T) { bubble(t, o, f) })
		}
	}
}

func ownTTL(o kind) bool { return !o.Sessions }
func shared(o kind) bool { return o.Sessions }

// bubble runs f for one kind of backend, in a synctest bubble.
func bubble(t *testing.T, o kind, f func(e *env)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f(&env{t, memserver.NewStore(memserver.Strict(func(v string) { t.Error("driver contract:", v) })), o})
	})
}

// locker returns a new Client with a new driver. The test closes the Client at its end.
func (e *env) locker(name string, opts ...distlock.Option) *distlock.Client {
	e.Helper()
	l, err := distlock.New(e.driver(name), append([]distlock.Option{distlock.WithTTL(ttl)}, opts...)...)
	if err != nil {
		e.Fatal(err)
	}
	e.Cleanup(func() { _ = l.Close() })
	return l
}

// driver returns a new driver for e's kind of backend.
func (e *env) driver(name string) driver.Driver {
	e.Helper()
	o := e.o.Options
	o.Name = name
	d, err := memserver.NewDriver(e.s, &o)
	if err != nil {
		e.Fatal(err)
	}
	return e.o.of(d)
}

type (
	subscriber interface {
		Subscribe(ctx context.Context, name string) (<-chan struct{}, func(), error)
	}
	sessionOpener interface {
		OpenSession(ctx context.Context, ttl time.Duration) (driver.Session, driver.Expiry, error)
	}
	batchRenewer interface {
		RenewAll(ctx context.Context, locks []driver.Lock) []error
	}
)

// of wraps d so that it behaves like a driver of kind k.
func (k kind) of(d driver.Driver) driver.Driver {
	b := limited{d, k}
	opener, sessions := d.(sessionOpener)
	sub, notifies := d.(subscriber)
	notifies = notifies && !k.Quiet
	switch {
	case sessions && notifies:
		return struct {
			limited
			sessionOpener
			subscriber
		}{b, opener, sub}
	case sessions:
		return struct {
			limited
			sessionOpener
		}{b, opener}
	case notifies:
		return struct {
			limited
			batchRenewer
			subscriber
		}{b, d.(batchRenewer), sub}
	}
	return struct {
		limited
		batchRenewer
	}{b, d.(batchRenewer)}
}

// limited is a driver with the capabilities of kind k.
type limited struct {
	driver.Driver
	k kind
}

func (d limited) Capabilities() driver.Capabilities {
	c := d.Driver.Capabilities()
	c.LockTTL = !d.k.OneTTL
	c.RenewalsPerTTL = d.k.RenewalsPerTTL
	c.LocksPerSession = d.k.LocksPerSession
	c.MaxTTL = d.k.MaxTTL
	if d.k.TTLQuantum > 0 {
		c.TTLQuantum = d.k.TTLQuantum
	}
	return c
}

func (d limited) Inspect(ctx context.Context, name string) (driver.Info, error) {
	return d.Driver.(driver.Inspector).Inspect(ctx, name)
}

func (d limited) Remove(ctx context.Context, name string, number uint64) error {
	return d.Driver.(driver.Inspector).Remove(ctx, name, number)
}

func (d limited) NewLock(r driver.Request) driver.Lock {
	if d.k.Quiet && !d.k.Sessions { // with sessions, Lost is the only way to report the loss of one lock
		r.Lost = nil
	}
	return d.Driver.NewLock(r)
}

// inject injects a fault until the test ends.
func (e *env) inject(f memserver.Fault) *memserver.Injected {
	i := e.s.Inject(f)
	e.Cleanup(func() { i.Remove(); i.Resume() })
	return i
}

func (e *env) lock(l distlock.Locker, name string, opts ...distlock.LockOption) *distlock.Lock {
	e.Helper()
	ctx, cancel := context.WithTimeout(bg, 20*ttl)
	defer cancel()
	lk, err := l.Lock(ctx, name, opts...)
	if err != nil {
		e.Fatalf("Lock(%q): %v", name, err)
	}
	return lk
}

// number returns the backend's number from which tok was made.
func number(tok distlock.Token) uint64 { return uint64(tok) >> 5 }

func (e *env) unlock(lk *distlock.Lock) {
	e.Helper()
	e.is(lk.Unlock(), nil)
}

// is checks that err matches all of want; nil means no error.
func (e *env) is(err error, want ...error) {
	e.Helper()
	for _, w := range want {
		if err == nil && w == distlock.ErrHeld {
			e.Error("two holders at once: no error, want ErrHeld")
		}
		if !errors.Is(err, w) {
			e.Errorf("error %v does not match %v", err, w)
		}
	}
}

func (e *env) isNot(err error, unwanted ...error) {
	e.Helper()
	for _, w := range unwanted {
		if errors.Is(err, w) {
			e.Errorf("error %v matches %v", err, w)
		}
	}
}

// held checks that lk is held and that its deadline is in the future.
func (e *env) held(lk *distlock.Lock) {
	e.Helper()
	if err := lk.Err(); err != nil {
		e.Fatalf("not held: %v", err)
	}
	if lk.Token() == 0 || lk.Context(bg).Err() != nil || !lk.ValidUntil().After(time.Now()) {
		e.Errorf("held with token %v, context %v, valid for %v", lk.Token(), lk.Context(bg).Err(), time.Until(lk.ValidUntil()))
	}
	select {
	case <-lk.Lost():
		e.Error("Lost is closed while held")
	default:
	}
}

// lost checks that lk is lost within d and for the given reason.
func (e *env) lost(lk *distlock.Lock, d time.Duration, reason distlock.Reason) *distlock.LostError {
	e.Helper()
	select {
	case <-lk.Lost():
	case <-time.After(d + 1): // 1 ns more, since timers that are due at the same time fire in any order
		e.Fatalf("no loss within %v", d)
	}
	// Once Lost is closed, all methods must report the loss.
	var le *distlock.LostError
	if cause := context.Cause(lk.Context(bg)); !errors.As(cause, &le) {
		e.Fatalf("cause of a lost lock's context: %v", cause)
	}
	if le.Reason != reason || le.Name != lk.Name() || le.Token == 0 || !le.At.Equal(time.Now()) {
		e.Errorf("lost: %+v at %v, want reason %v", le, time.Now(), reason)
	}
	e.is(lk.Err(), distlock.ErrLost, distlock.ErrNotHeld, le)
	if lk.Token() != le.Token || !lk.ValidUntil().IsZero() {
		e.Errorf("a lost lock has token %v, want %v; deadline %v, want none", lk.Token(), le.Token, lk.ValidUntil())
	}
	return le
}

// neverLost checks that lk is not lost within d.
func (e *env) neverLost(lk *distlock.Lock, d time.Duration) {
	e.Helper()
	select {
	case <-lk.Lost():
		e.Fatalf("lost: %v", lk.Err())
	case <-time.After(d):
	}
}

// free checks that the Store has no locks or waiters left. Sessions may remain.
func (e *env) free() {
	e.Helper()
	for _, left := range e.s.Leftovers() {
		if !strings.HasPrefix(left, "session") {
			e.Errorf("left at the Store: %s", left)
		}
	}
}

// took checks that the time since start is between from and to.
func (e *env) took(start time.Time, from, to time.Duration) {
	e.Helper()
	if d := time.Since(start); d < from || d > to {
		e.Errorf("took %v, want %v to %v", d, from, to)
	}
}

// lockInBackground calls l.Lock in a goroutine, and returns once that call has to wait or
// is done.
func (e *env) lockInBackground(ctx context.Context, l distlock.Locker, name string, opts ...distlock.LockOption) <-chan result {
	results := make(chan result, 1)
	go func() {
		lk, err := l.Lock(ctx, name, opts...)
		results <- result{lk, err}
	}()
	synctest.Wait()
	return results
}

type result struct {
	lk  *distlock.Lock
	err error
}

// events records the events that an observer receives.
type events struct {
	mu  sync.Mutex
	all []distlock.Event
}

func (ev *events) observe(_ context.Context, e distlock.Event) {
	ev.mu.Lock()
	defer ev.mu.Unlock()
	ev.all = append(ev.all, e)
}

func (ev *events) of(kind distlock.EventKind) (found []distlock.Event) {
	ev.mu.Lock()
	defer ev.mu.Unlock()
	for _, e := range ev.all {
		if e.Kind == kind {
			found = append(found, e)
		}
	}
	return found
}
