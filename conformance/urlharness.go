package conformance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/serverurl"
)

// A urlHarness is the Harness of a URL with a scope.
type urlHarness struct {
	url  *serverurl.URL
	caps driver.Capabilities
	ttl  time.Duration
	note func(string) // for the user

	limit func(dialFunc) dialFunc // keeps connections within the run's budget

	counted admin.Count // the last result; one goroutine counts

	mu      sync.Mutex
	clients map[*distlock.Client]urlClient
}

type urlClient struct {
	driver driver.Driver
	proxy  *faultproxy.Proxy // has all connections of the driver
}

// A networkHarness is the Harness of a URL with servers.
type networkHarness struct{ *urlHarness }

var (
	_ DriverOpener = (*urlHarness)(nil)
	_ Expirer      = (*urlHarness)(nil)
	_ Counter      = (*urlHarness)(nil)
	_ dirKeeper    = (*urlHarness)(nil)
	_ TTLer        = (*urlHarness)(nil)
	_ Partitioner  = networkHarness{}
	_ Delayer      = networkHarness{}
)

// harness returns the Harness for a case. It calls stop if the case would exceed the budget.
func (r *urlRun) harness(u serverurl.URL, stop context.CancelCauseFunc) Harness {
	limit := func(dial dialFunc) dialFunc { return r.budget.limit(dial, stop) }
	u.Dial = limit(u.Dial)
	h := &urlHarness{url: &u, limit: limit, caps: r.caps, ttl: r.ttl, note: r.addLateNote, clients: map[*distlock.Client]urlClient{}}
	if u.Scheme.Port == "" && !u.Scheme.Opaque {
		return h
	}
	return networkHarness{h}
}

func (h *urlHarness) Capabilities() driver.Capabilities { return h.caps }
func (h *urlHarness) TTL() time.Duration                { return h.ttl }

func (h *urlHarness) NewClient(t testing.TB, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	u, proxy := *h.url, faultproxy.NewDialer()
	u.Dial = h.limit(proxy.Dial)
	t.Cleanup(func() { _ = proxy.Close() })
	var l *distlock.Client
	var d driver.Driver
	if err := persist(t.Context(), func() (err error) {
		l, d, err = openClient(t.Context(), &u, opts...)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clients[l] = urlClient{d, proxy}
	return l
}

func (h *urlHarness) OpenDriver(t testing.TB) driver.Driver {
	t.Helper()
	var d driver.Driver
	if err := persist(t.Context(), func() (err error) {
		d, err = openDriver(t.Context(), h.url)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return d
}

// Expire removes the lock as an operator would, or ends its session. The holder is not involved.
func (h *urlHarness) Expire(t testing.TB, name string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	expire := h.remove
	if h.caps.SharedSession {
		expire = h.endSession
	}
	if err := expire(ctx, name); err != nil {
		t.Fatalf("taking %q away from its holder: %v", name, err)
	}
}

func (h *urlHarness) remove(ctx context.Context, name string) error {
	operator, _, err := openClient(ctx, h.url, quiet)
	if err != nil {
		return err
	}
	defer operator.Close()
	holder, err := operator.Inspect(ctx, name)
	if err == nil {
		err = operator.ForceUnlock(ctx, name, holder.Token)
	}
	if errors.Is(err, distlock.ErrNotHeld) { // it has expired, which can happen on a busy machine
		return nil
	}
	return err
}

func (h *urlHarness) endSession(ctx context.Context, name string) (err error) {
	h.mu.Lock()
	clients := maps.Clone(h.clients)
	h.mu.Unlock()
	for _, c := range clients {
		ended, failure := c.driver.(admin.Expirer).Expire(ctx, name)
		if ended {
			return nil
		}
		err = errors.Join(err, failure) // the case may have closed this Client
	}
	return err
}

func (h *urlHarness) Count(t testing.TB) int {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := persist(ctx, func() (err error) {
		h.counted, err = admin.CountAndClose(ctx, h.OpenDriver(t))
		return err
	}); err != nil {
		t.Fatalf("counting keys: %v", err)
	}
	return h.counted.Keys
}

// excuseEmptyDirs does not blame the server, since it may only be behind.
func (h *urlHarness) excuseEmptyDirs(waited time.Duration) int {
	if n := h.counted.EmptyDirs; n > 0 {
		h.note(fmt.Sprintf("ZooKeeper has not removed the empty directories of %d names within %v, so it is set to keep them, or is behind; "+
			"docs/deploying/zookeeper.md#a-name-for-each-order says what that costs", n, waited))
	}
	return h.counted.EmptyDirs
}

func (h networkHarness) proxy(l *distlock.Client) *faultproxy.Proxy {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.clients[l].proxy
}

func (h networkHarness) Partition(_ testing.TB, l *distlock.Client) (heal func()) {
	p := h.proxy(l)
	p.Cut()
	return p.Uncut
}

func (h networkHarness) Delay(_ testing.TB, l *distlock.Client, d time.Duration) (stop func()) {
	p := h.proxy(l)
	p.Delay(d)
	return func() { p.Delay(0) }
}

// persist calls f up to three times. A busy server may be too slow for one login or request, and
// that breaks no rule.
func persist(ctx context.Context, f func() error) error {
	for n := 1; ; n++ {
		err := f()
		_, permanent := errors.AsType[*driver.PermanentError](err)
		if err == nil || n == 3 || permanent || inContract(err) || errors.Is(err, admin.ErrRestExpires) || ctx.Err() != nil {
			return err
		}
	}
}

func openClient(ctx context.Context, u *serverurl.URL, opts ...distlock.Option) (l *distlock.Client, d driver.Driver, err error) {
	err = u.Open(ctx, func(opened driver.Driver) (err error) {
		d = opened
		l, err = distlock.New(d, opts...)
		return err
	})
	return l, d, err
}

func openDriver(ctx context.Context, u *serverurl.URL) (d driver.Driver, err error) {
	err = u.Open(ctx, func(opened driver.Driver) error {
		d = opened
		return nil
	})
	return d, err
}
