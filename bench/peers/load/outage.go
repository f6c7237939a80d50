package main

import (
	"context"
	"fmt"
	"runtime"
	"time"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/internal/harness/faultproxy"
)

const (
	outageLength = time.Minute

	// The calls that begin in this period after an outage or a flood must succeed.
	recoveryFrom, recoveryTo = 3 * time.Second, 7 * time.Second
)

// maxConns bounds the open connections to one server. The pools of go-redis grow with the cores.
var maxConns = 30 + 10*runtime.GOMAXPROCS(0)

// outage measures the connections in an outage, and the recovery from it. The outage begins at start, counted from the first call.
func outage(when string, start time.Duration) measurement {
	load := fmt.Sprintf("outage of %.0f s %s", outageLength.Seconds(), when)
	return func(ctx context.Context, t *target.Target) ([]figure, error) {
		c, err := dial(ctx, t, farRoundTrip)
		if err != nil {
			return nil, err
		}
		defer c.close()
		end := start + outageLength
		c.scheduleOutage(start, end)
		all, err := stream(ctx, 200, end+recoveryTo, cycle(c.Client, maxWait))
		open, opened := c.dialer.most()
		return []figure{recovery(load, all, end), {
			goal:   atMost(load, "open connections to a server (opened in all)", float64(maxConns), ""),
			value:  float64(open),
			detail: format.Thousands(opened),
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
