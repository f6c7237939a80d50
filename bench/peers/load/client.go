package main

import (
	"context"
	"crypto/rand"
	"sync"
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

// cycle returns a call that takes and releases the locks of names.
func (c *client) cycle(names nameSource, wait time.Duration) call {
	return func(ctx context.Context) error {
		list := names()
		if len(list) == 1 {
			return distlock.Do(ctx, c.Client, list[0], noWork, distlock.WithWait(wait))
		}
		return distlock.DoAll(ctx, c.Client, list, noWork, distlock.WithWait(wait))
	}
}

// A nameSource returns the names for one call.
type nameSource func() []string

func fresh(n int) nameSource { return func() []string { return newNames(n) } }

func same(n int) nameSource { return sync.OnceValue(fresh(n)) }

func noWork[L *distlock.Lock | []*distlock.Lock](context.Context, L) error { return nil }

func newName() string { return "load-" + rand.Text()[:12] }

func newNames(n int) []string { return workload.Numbered(newName(), n) }

// occupy returns a Client without proxies that holds name as often as limit allows.
func occupy(ctx context.Context, t *target.Target, name string, limit int) (*distlock.Client, error) {
	c, err := t.Dial(ctx)
	if err != nil {
		return nil, err
	}
	for range limit {
		if _, err := c.Lock(ctx, name, distlock.WithLimit(limit), distlock.WithWait(time.Minute)); err != nil {
			_ = c.Close()
			return nil, err
		}
	}
	return c, nil
}
