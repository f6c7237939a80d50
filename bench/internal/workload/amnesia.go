package workload

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/internal/harness/exclusion"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/lib/serverurl"
)

// An amnesia is a fault in which Redis servers forget locks that are still held.
type amnesia struct {
	servers *target.Target
	begin   func()                      // called before the locks are taken; may be nil
	strike  func(context.Context) error // called while they are held

	// route returns where a connection to addr goes, or "" if it fails. A client follows the fault once
	// it has struck, unless it is a stranded holder.
	route func(addr string, follows bool) string
}

// errSlowFault says why a fault has no result. It is no failure: a busy machine can cause it.
var errSlowFault = errors.New("the fault took more than half the TTL, so the locks had little time left; raise -crash-ttl")

// failover holds back the replication, kills the primary and promotes the replica at once.
func failover(primary, replica *testbed.Server) (amnesia, error) {
	t, err := target.Of("redis", []*testbed.Server{primary})
	return amnesia{
		servers: t,
		begin:   replica.Link().Cut,
		strike: func(ctx context.Context) error {
			return errors.Join(primary.Fault().Kill(ctx), replica.Fault().Promote(ctx))
		},
		route: func(addr string, follows bool) string {
			if follows { // as Sentinel or a DNS name would tell it
				return replica.Addr()
			}
			return addr
		},
	}, err
}

// emptyRestart lets holders reach only a bare majority of Redlock's nodes, and restarts one of those
// without its data.
func emptyRestart(t *target.Target) amnesia {
	majority := t.URL.Hosts[:len(t.URL.Hosts)/2+1]
	return amnesia{
		servers: t,
		strike:  func(ctx context.Context) error { return t.Fault(majority[0]).Restart(ctx, false) },
		route: func(addr string, follows bool) string {
			if follows || slices.Contains(majority, addr) {
				return addr
			}
			return ""
		},
	}
}

// run measures for how long locks have two holders after the fault, without a quarantine and with one
// of the TTL. Each group has n holders that follow and n that are stranded. Without a quarantine, two
// holders are the result and not a violation: Redis does not promise more.
func (a amnesia) run(ctx context.Context, ttl time.Duration, n int) (open, quarantined results.Failover, err error) {
	ctx, cancel := context.WithTimeout(ctx, 6*ttl+electionLimit)
	defer cancel()
	open.TTL, quarantined.TTL = ttl, ttl
	guarded, err := afterFirstQuarantine(ctx, a.servers, ttl)
	if err != nil {
		return open, quarantined, err
	}
	if a.begin != nil {
		a.begin()
	}

	var struck atomic.Bool
	type contest struct {
		held  *distlock.Lock
		rival *distlock.Client
		res   *results.Failover
		times *[]time.Duration
	}
	var contests []contest
	for i, name := range Numbered("amnesia", 2*n) {
		for t, res := range map[*target.Target]*results.Failover{a.servers: &open, guarded: &quarantined} {
			c, follows := contest{res: res, times: &res.Following}, struck.Load
			if i%2 == 1 {
				c.times, follows = &res.Stranded, func() bool { return false }
			}
			holder, err := a.connect(ctx, t, ttl, follows)
			if err != nil {
				return open, quarantined, err
			}
			defer holder.Close()
			if c.rival, err = a.connect(ctx, t, ttl, struck.Load); err != nil {
				return open, quarantined, err
			}
			defer c.rival.Close()
			if c.held, err = holder.Lock(ctx, name); err != nil {
				return open, quarantined, err
			}
			contests = append(contests, c)
		}
		// Spread the renewals evenly over their interval. If ctx ends, the next call fails.
		_ = Sleep(ctx, phase(ttl, 1, 2*n))
	}

	began := time.Now()
	if err := a.strike(ctx); err != nil {
		return open, quarantined, err
	}
	struck.Store(true)
	slow := time.Since(began) > ttl/2
	var mu sync.Mutex
	err = target.AllAtOnce(len(contests), func(i int) error {
		c := contests[i]
		both, token, err := takeOver(ctx, c.held, c.rival)
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		*c.times = append(*c.times, both)
		slices.Sort(*c.times)
		violation := exclusion.Follows(token, c.held.Token())
		if both > 0 && c.res == &quarantined {
			violation = fmt.Errorf("two holders for %v despite the quarantine", both)
		}
		if violation != nil {
			c.res.Violations = append(c.res.Violations, fmt.Sprintf("%s: after a server forgot it: %v", c.held.Name(), violation))
		}
		return nil
	})
	if err == nil && slow && len(open.Violations)+len(quarantined.Violations) == 0 {
		err = errSlowFault // otherwise the servers would look safer than they are
	}
	return open, quarantined, err
}

// afterFirstQuarantine returns a target with a quarantine for the servers of t, once they grant locks.
// A new prefix begins with a quarantine, which would hide whether the fault causes one.
func afterFirstQuarantine(ctx context.Context, t *target.Target, quarantine time.Duration) (*target.Target, error) {
	u, err := serverurl.Parse(fmt.Sprintf("%v?prefix=quarantined&quarantine=%v", t.URL, quarantine))
	if err != nil {
		return nil, err
	}
	t = target.New(u)
	c, err := t.Dial(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return t, lockOnce(ctx, c)
}

// connect returns a client whose connections take the routes of a.
func (a amnesia) connect(ctx context.Context, t *target.Target, ttl time.Duration, follows func() bool) (*distlock.Client, error) {
	return t.Variant(func(u *serverurl.URL) {
		u.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr = a.route(addr, follows()); addr == "" {
				return nil, errors.New("no route to the server")
			}
			return t.URL.Dial(ctx, network, addr)
		}
	}).Dial(ctx, distlock.WithTTL(ttl), distlock.WithReleaseTimeout(100*time.Millisecond))
}

// takeOver lets rival acquire the lock. It returns for how long both held it, and the rival's token.
func takeOver(ctx context.Context, held *distlock.Lock, rival *distlock.Client) (both time.Duration, token distlock.Token, err error) {
	lk, err := rival.Lock(ctx, held.Name())
	if err != nil {
		return 0, 0, fmt.Errorf("lock after a server forgot the holder: %w", err)
	}
	defer func() { _ = lk.Unlock() }() // the result does not depend on it
	granted := time.Now()
	if held.Err() != nil {
		return 0, lk.Token(), nil
	}
	told := whenLost(ctx, held)
	if told.IsZero() {
		return 0, 0, fmt.Errorf("wait for the loss signal of a forgotten holder: %w", context.Cause(ctx))
	}
	return told.Sub(granted), lk.Token(), nil
}
