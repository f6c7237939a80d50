package conformance_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/conformance"
	"example.com/distlock/driver"
)

// This file is an example for authors of backends. It contains a driver for the small
// lock server in lockserver_test.go. The driver implements no optional interfaces, so waiters
// poll. With its URL, RunURL needs nothing else. The Harness adds restarts and processes.

func TestThirdParty(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: waits for leases in real time")
	}
	conformance.Run(t, func(t *testing.T) conformance.Harness { return newExample(t) })
}

func TestThirdPartyByURL(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: waits for leases in real time")
	}
	conformance.RunURL(t, "example://"+startLockServer(t).addr, "errors") // without an area, it runs all
}

// The driver.

func init() { distlock.Register("example", openExample) }

func openExample(_ context.Context, c driver.Config) (driver.Driver, error) {
	if c.Password != nil || c.TLS != nil {
		return nil, fmt.Errorf("%w: example has neither passwords nor TLS", distlock.ErrInvalid)
	}
	transport := &http.Transport{DialContext: c.Dial, MaxIdleConnsPerHost: 16}
	return &exampleDriver{"http" + strings.TrimPrefix(c.URL, "example"), c.Prefix, &http.Client{Transport: transport}}, nil
}

type exampleDriver struct {
	url, prefix string
	client      *http.Client
}

func (d *exampleDriver) Capabilities() driver.Capabilities {
	return driver.Capabilities{
		Backend: "example", Fencing: true, LockTTL: true,
		MinTTL: 20 * time.Millisecond, TTLQuantum: time.Millisecond,
	}
}

func (d *exampleDriver) Check(ctx context.Context) error {
	_, err := d.post(ctx, "check", driver.Request{})
	return err
}

func (d *exampleDriver) NewLock(r driver.Request) driver.Lock { return &exampleLock{d, r} }

func (d *exampleDriver) Close(context.Context) error {
	d.client.CloseIdleConnections()
	return nil
}

// key keeps prefixes apart, even if one begins with the other.
func key(prefix, name string) string { return strconv.Quote(prefix) + name }

// post sends one request to the server and returns its reply.
func (d *exampleDriver) post(ctx context.Context, op string, r driver.Request) (a reply, err error) {
	body, err := json.Marshal(request{key(d.prefix, r.Name), r.Owner, r.TTL})
	if err != nil {
		return a, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, d.url+"/"+op, bytes.NewReader(body))
	if err != nil {
		return a, err
	}
	resp, err := d.client.Do(req)
	if err != nil {
		return a, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return a, fmt.Errorf("example: %s of %q: %s", op, r.Name, resp.Status)
	}
	return a, json.NewDecoder(resp.Body).Decode(&a)
}

type exampleLock struct {
	d *exampleDriver
	r driver.Request
}

func (l *exampleLock) Acquire(ctx context.Context) (uint64, error) {
	a, err := l.d.post(ctx, "acquire", l.r)
	if err == nil && !a.OK {
		err = &driver.HeldError{Remaining: a.Remaining}
	}
	return a.Number, err
}

func (l *exampleLock) Renew(ctx context.Context) error {
	a, err := l.d.post(ctx, "renew", l.r)
	if err == nil && !a.OK {
		err = driver.ErrNotHeld
	}
	return err
}

func (l *exampleLock) Release(ctx context.Context) error {
	a, err := l.d.post(ctx, "release", l.r)
	if err == nil && !a.OK {
		err = driver.ErrNotHeld
	}
	return err
}

// The Harness.

type example struct {
	server *lockServer

	mu    sync.Mutex
	links map[*distlock.Client]*link
}

func newExample(t testing.TB) *example {
	return &example{server: startLockServer(t), links: map[*distlock.Client]*link{}}
}

func (h *example) Capabilities() driver.Capabilities { return new(exampleDriver).Capabilities() }

func (h *example) NewClient(t testing.TB, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	to := newLink()
	l, err := distlock.New(&exampleDriver{h.server.url(), "", &http.Client{Transport: to}}, opts...)
	if err != nil {
		t.Fatal(err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.links[l] = to
	return l
}

func (h *example) OpenDriver(testing.TB) driver.Driver {
	return &exampleDriver{h.server.url(), "", &http.Client{Transport: newLink()}}
}

func (h *example) Expire(_ testing.TB, name string) { h.server.expire(key("", name)) }

func (h *example) Restart(t testing.TB) {
	t.Helper()
	h.server.stop()
	h.server.start(t)
}

func (h *example) Partition(_ testing.TB, l *distlock.Client) (heal func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.links[l].cut()
}

func (h *example) Delay(_ testing.TB, l *distlock.Client, d time.Duration) (stop func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	to := h.links[l]
	to.delay.Store(int64(d))
	return func() { to.delay.Store(0) }
}

// A worker is this test binary, started with the server's URL in its environment.
const workerEnv = "DISTLOCK_CONFORMANCE_WORKER"

func (h *example) Worker(testing.TB) *exec.Cmd {
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), workerEnv+"="+h.server.url())
	return cmd
}

func TestMain(m *testing.M) {
	if url := os.Getenv(workerEnv); url != "" {
		conformance.WorkerMain(func(opts ...distlock.Option) (*distlock.Client, error) {
			return distlock.New(&exampleDriver{url, "", http.DefaultClient}, opts...)
		})
		return
	}
	os.Exit(m.Run())
}
