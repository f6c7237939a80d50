package main

import (
	"context"
	"fmt"
	"runtime"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/internal/harness/faultproxy"
)

const (
	leadIn      = 2 * time.Second // of load before an outage
	shortOutage = 2 * time.Second
	longOutage  = time.Minute

	// The calls that begin in this period after an outage or a flood must succeed.
	recoveryFrom, recoveryTo = 3 * time.Second, 7 * time.Second
)

// maxConns bounds the open connections to one server. The pools of go-redis grow with the cores.
var maxConns = 30 + 10*runtime.GOMAXPROCS(0)

// outage measures the recovery from an outage that begins at start, counted from the first call.
func outage(length, start time.Duration) measurement {
	load := fmt.Sprintf("outage of %.0f s under load", length.Seconds())
	if start == 0 {
		load = fmt.Sprintf("outage of %.0f s at the start", length.Seconds())
	}
	return func(ctx context.Context, t *target.Target) ([]figure, error) {
		c, err := dial(ctx, t, farRoundTrip)
		if err != nil {
			return nil, err
		}
		defer c.close()
		end := start + length
		c.scheduleOutage(start, end)
		all, err := stream(ctx, 200, end+recoveryTo, c.cycle(fresh(1), maxWait))
		open, opened := c.dialer.most()
		return []figure{recovery(load, all, end), {
			goal:   atMost(load, "open connections to a server (opened in all)", float64(maxConns), ""),
			value:  float64(open),
			detail: format.Thousands(opened),
		}}, err
	}
}

// busyInOutage measures whether TryDo reports an outage, although the name was busy before it.
func busyInOutage(kind string, limit int) measurement {
	return func(ctx context.Context, t *target.Target) ([]figure, error) {
		name := newName()
		holder, err := occupy(ctx, t, name, limit)
		if err != nil {
			return nil, err
		}
		defer holder.Close()
		c, err := dial(ctx, t, farRoundTrip)
		if err != nil {
			return nil, err
		}
		defer c.close()
		const end = leadIn + longOutage
		c.scheduleOutage(leadIn, end)
		// The stream stops early, so that all its calls end during the outage.
		all, err := stream(ctx, 50, end-2*maxWait, func(ctx context.Context) error {
			_, err := distlock.TryDo(ctx, c.Client, name, noWork, distlock.WithLimit(limit), distlock.WithWait(maxWait))
			return err
		})
		return []figure{{
			goal:  atLeastPercent("TryDo on a busy "+kind, "errors from 10 s into an outage", 100),
			value: all.begunIn(leadIn+10*time.Second, end).percentFailed(),
		}}, err
	}
}

func (c *client) scheduleOutage(start, end time.Duration) {
	cut := func() {
		c.dialer.hangFor(end - start)
		c.set((*faultproxy.Proxy).Cut)
	}
	if start == 0 {
		cut() // a timer could fire after the first call
	} else {
		time.AfterFunc(start, cut)
	}
	time.AfterFunc(end, func() { c.set((*faultproxy.Proxy).Uncut) })
}

// recovery judges the calls that follow the end of an outage or a flood.
func recovery(load string, all outcomes, end time.Duration) figure {
	late := all.begunIn(end+recoveryFrom, end+recoveryTo)
	return figure{goal: atLeastPercent(load, "successes from 3 s after it", 99), value: 100 - late.percentFailed(), cause: late.firstError()}
}
