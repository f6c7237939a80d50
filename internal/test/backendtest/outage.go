package backendtest

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
)

// An Opener returns a Client for the servers at addrs. Those with the same prefix have the same locks.
type Opener func(t *testing.T, addrs []string, prefix string, opts ...distlock.Option) (*distlock.Client, error)

// patience limits steps that take milliseconds. It is shorter than the TTL of the Clients, so a
// lock that was left at the server makes a test fail.
const patience = 8 * time.Second

// RunOutages tests a Client whose servers refuse connections. The partitions of package conformance
// are silent instead, and begin after the Client's first call.
//
// The tests run in parallel. testbed.Main checks that they leave no goroutines.
func RunOutages(t *testing.T, servers []*testbed.Server, open Opener) {
	for name, test := range map[string]func(*outage){
		"FirstLock":      (*outage).firstLock,
		"CloseEndsWaits": (*outage).closeEndsWaits,
		"UnlockAndClose": (*outage).unlockAndClose,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			proxies, through := Proxies(t, servers)
			e, prefix := &outage{T: t, proxies: proxies, waiting: make(chan struct{}, 100)}, testbed.Name(t)
			var err error
			e.client, err = open(t, through, prefix, distlock.WithReleaseTimeout(300*time.Millisecond), distlock.WithObserver(e.observe))
			expect.NoError(t, err)
			e.rival, err = open(t, testbed.Addrs(servers), prefix)
			expect.NoError(t, err)
			defer func() { _, _ = e.client.Close(), e.rival.Close() }() // the tests check the errors that matter
			test(e)
		})
	}
}

type outage struct {
	*testing.T
	client, rival *distlock.Client
	proxies       []*faultproxy.Proxy // of client; rival has none
	waiting       chan struct{}       // gets a value when a call of client begins to wait for a holder
}

// No server is up at the first call. Lock ends at its deadline, and takes nothing later.
func (e *outage) firstLock() {
	e.down()
	ctx, cancel := context.WithTimeout(e.Context(), 300*time.Millisecond)
	defer cancel()
	err := await(e.T, "Lock", start(func() error { _, err := e.client.Lock(ctx, "a"); return err }))
	if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, distlock.ErrHeld) || ctx.Err() == nil {
		e.Fatalf("Lock: %v, want it to wait until its deadline", err)
	}
	for _, p := range e.proxies {
		p.Heal()
	}
	e.lock(e.client, "b") // now the Client is connected
	e.lock(e.rival, "a")
}

func (e *outage) closeEndsWaits() {
	var calls []<-chan error
	for i := range 10 {
		name := strconv.Itoa(i % 5) // half of the calls wait at the server
		if i < 5 {
			e.lock(e.rival, name)
		}
		calls = append(calls, start(func() error { _, err := e.client.Lock(e.Context(), name); return err }))
		await(e.T, "EventWaiting", e.waiting)
	}
	e.down()
	for range 2 {
		_ = await(e.T, "Close", start(e.client.Close)) // an error, if the server has a queue
	}
	calls = append(calls, start(func() error { _, err := e.client.Lock(e.Context(), "free"); return err }))
	for i, call := range calls {
		if err := await(e.T, "Lock", call); !errors.Is(err, distlock.ErrClosed) {
			e.Errorf("call %d of Lock: %v, want ErrClosed", i, err)
		}
	}
}

func (e *outage) unlockAndClose() {
	held := e.lock(e.client, "a")
	e.down()
	if err := await(e.T, "Unlock", start(held.Unlock)); err == nil || errors.Is(err, distlock.ErrNotHeld) {
		e.Errorf("Unlock: %v, want an error that leaves the outcome open", err)
	}
	if await(e.T, "Close", start(e.client.Close)) == nil {
		e.Error("Close returned nil, but the server still has the lock")
	}
}

func (e *outage) observe(_ context.Context, event distlock.Event) {
	if event.Kind == distlock.EventWaiting && event.Err == nil {
		e.waiting <- struct{}{}
	}
}

func (e *outage) down() {
	for _, p := range e.proxies {
		p.Refuse()
		p.Reset()
	}
}

func (e *outage) lock(c *distlock.Client, name string) *distlock.Lock {
	e.Helper()
	l, err := c.Lock(e.Context(), name, distlock.WithWait(patience))
	if err != nil {
		e.Fatal(err)
	}
	return l
}

func start(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	return result
}

func await[T any](t *testing.T, what string, ch <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-ch:
	case <-time.After(patience):
		t.Fatalf("still waiting for %s after %v", what, patience)
	}
	return v
}
