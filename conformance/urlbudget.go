package conformance

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"

	"example.com/distlock/internal/harness/headroom"
)

// A budget limits the connections of the cases to each server, so that its other users can still connect.
// A nil budget has no limit.
type budget struct {
	size int

	mu   sync.Mutex
	open map[string]int // by address
}

const (
	minBudget    = 6    // enough for the probes, and for a case with a holder and a rival
	pooledBudget = 10   // half of PgBouncer's default pool, in which each connection may take a place
	ampleBudget  = 1000 // more than the cases ever open
)

// newBudget returns a budget of half the free connections.
func newBudget(c headroom.Connections) (*budget, error) {
	size := ampleBudget
	if c.Pooled {
		size = pooledBudget
	}
	if c.Known {
		size = min(size, c.Free/2)
	}
	switch {
	case size < minBudget:
		return nil, fmt.Errorf("%w: the server has %d, but the suite needs %d and leaves as many to others", headroom.ErrTooFew, c.Free, minBudget)
	case size == ampleBudget:
		return nil, nil
	}
	return &budget{size: size, open: map[string]int{}}, nil
}

// atOnce returns how many of the wanted tasks may run at once, if each needs this many connections.
func (b *budget) atOnce(wanted, connections int) int {
	if b == nil {
		return wanted
	}
	return min(wanted, max(1, b.size/connections))
}

// scheduleWithinBudget is like schedule, but a case that did not fit beside the others runs again alone.
// It returns the cases that did not fit then either.
func scheduleWithinBudget(cases []Case, w workers, run func(c Case, awaitQuiet func()) (fitted bool)) []Case {
	var mu sync.Mutex
	var again []Case
	schedule(cases, w, func(c Case, awaitQuiet func()) {
		if !run(c, awaitQuiet) {
			mu.Lock()
			defer mu.Unlock()
			again = append(again, c)
		}
	})
	return slices.DeleteFunc(again, func(c Case) bool { return run(c, alreadyQuiet) })
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// limit returns a dial function that keeps within b. Instead of exceeding it, the function calls stop and fails.
// dial may be nil, as in a URL.
func (b *budget) limit(dial dialFunc, stop context.CancelCauseFunc) dialFunc {
	if b == nil {
		return dial
	}
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		if !b.add(address, 1) {
			stop(headroom.ErrTooFew)
			return nil, headroom.ErrTooFew
		}
		release := sync.OnceFunc(func() { b.add(address, -1) })
		conn, err := dial(ctx, network, address)
		if err != nil {
			release()
			return nil, err
		}
		return &budgetConn{conn, release}, nil
	}
}

// add changes the count of a server, unless it would exceed the budget.
func (b *budget) add(address string, n int) (ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if ok = b.open[address]+n <= b.size; ok {
		b.open[address] += n
	}
	return ok
}

type budgetConn struct {
	net.Conn
	release func()
}

func (c *budgetConn) Close() error {
	defer c.release()
	return c.Conn.Close()
}
