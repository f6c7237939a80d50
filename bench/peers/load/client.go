package main

import (
	"context"
	"crypto/rand"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/bench/internal/workload"
	"example.com/distlock/internal/harness/faultproxy"
)

const (
	nearRoundTrip = 2 * time.Millisecond
	farRoundTrip  = 20 * time.Millisecond
	maxWait       = time.Second
)

// A client is a Client behind its own proxies.
type client struct {
	*distlock.Client
	proxies   *target.Proxies
	roundTrip time.Duration
	dialer    *dialer
}

// dial returns a client that has made no call yet.
func dial(ctx context.Context, t *target.Target, roundTrip time.Duration, opts ...distlock.Option) (c *client, err error) {
	t, proxies := t.BehindProxies()
	c = &client{proxies: proxies, roundTrip: roundTrip, dialer: newDialer(t)}
	c.set((*faultproxy.Proxy).Uncut)
	if c.Client, err = t.Dial(ctx, opts...); err != nil {
		proxies.Close()
		return nil, err
	}
	return c, nil
}

// set applies a fault and the delay to all proxies, including later ones.
func (c *client) set(fault func(*faultproxy.Proxy)) {
	c.proxies.Set(func(p *faultproxy.Proxy) {
		p.Delay(c.roundTrip / 2)
		fault(p)
	})
}

func (c *client) close() {
	_ = c.Close() // no name is used again, so it does not matter if locks remain
	c.proxies.Close()
}

// cycle returns a call that takes and releases the lock of a new name.
func cycle(c *distlock.Client, wait time.Duration) call {
	return func(ctx context.Context) error {
		return distlock.Do(ctx, c, newName(), noWork, distlock.WithWait(wait))
	}
}

func noWork[L *distlock.Lock | []*distlock.Lock](context.Context, L) error { return nil }

func newName() string { return "load-" + rand.Text()[:12] }

func newNames(n int) []string { return workload.Numbered(newName(), n) }
