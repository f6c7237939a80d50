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
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/harness/exclusion"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/serverurl"
)

// longestPause is how long the default quarantine lasts after a promotion.
const longestPause = quarantine.Default + quarantine.Overlap

// An amnesia is a fault in which Redis servers forget locks that are still held.
type amnesia struct {
	servers *target.Target
	begin   func(context.Context) error // called before the locks are taken; may be nil
	strike  func(context.Context) error // called while they are held

	// route returns where a connection to addr goes, or "" if it fails. A client follows the fault once
	// it has struck, unless it is a stranded holder.
	route func(addr string, follows bool) string
}

// errSlowFault says why a fault has no result. It is no failure: a busy machine can cause it.
var errSlowFault = errors.New("the fault took more than half the TTL, so the locks had little time left; raise -crash-ttl")

// failover holds back the replication, kills the primary and promotes the replica at once.
func failover(ctx context.Context, primary, replica *testbed.Server) (amnesia, error) {
	t, err := target.Of("redis", []*testbed.Server{primary})
	if err != nil {
		return amnesia{}, err
	}
	return amnesia{
		servers: t,
		begin:   replica.Fault().StopFollowing,
		strike: func(ctx context.Context) error {
			return errors.Join(primary.Fault().Kill(ctx), replica.Fault().Promote(ctx))
		},
		route: func(addr string, follows bool) string {
			if follows { // as Sentinel or a DNS name would tell it
				return replica.Addr()
			}
			return addr
		},
	}, t.HideLoopback(ctx)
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

// forgotten has the results of an amnesia.
type forgotten struct {
	quarantined results.Failover // distlock with its defaults
	open        results.Failover // distlock with quarantine=0
	plain       results.Failover // the plain recipe
}

// A trial is one run of an amnesia.
type trial struct {
	amnesia
	ttl     time.Duration
	struck  atomic.Bool
	closers []func() error
	after   []func() error // run at the same time, once the fault has struck
	mu      sync.Mutex     // for the results
}

// run measures for how long locks have two holders after the fault, and for how long nobody gets a new one. With
// distlock, n holders follow the fault and n are stranded. Without a quarantine, two holders are the result
// and not a violation: Redis does not promise more.
func (a amnesia) run(ctx context.Context, ttl time.Duration, n int) (res forgotten, err error) {
	ctx, cancel := context.WithTimeout(ctx, 6*ttl+longestPause+electionLimit)
	defer cancel()
	res.quarantined.TTL, res.open.TTL, res.plain.TTL = ttl, ttl, ttl
	u, err := serverurl.Parse(a.servers.URL.String() + "?prefix=open&quarantine=0")
	if err != nil {
		return res, err
	}
	open := target.New(u)
	tr := &trial{amnesia: a, ttl: ttl}
	defer func() {
		_ = target.AllAtOnce(len(tr.closers), func(i int) error { return tr.closers[i]() }) // some cannot reach a server
	}()
	if a.begin != nil {
		if err := a.begin(ctx); err != nil {
			return res, err
		}
	}

	for i, name := range Numbered("amnesia", 2*n) {
		follows := i%2 == 0
		if err := errors.Join(tr.hold(ctx, a.servers, name, follows, &res.quarantined), tr.hold(ctx, open, name, follows, &res.open)); err != nil {
			return res, err
		}
		// Spread the renewals evenly over their interval. If ctx ends, the next call fails.
		_ = Sleep(ctx, phase(ttl, 1, 2*n))
	}
	err = errors.Join(
		tr.timePause(ctx, library, a.servers, &res.quarantined), tr.timePause(ctx, library, open, &res.open),
		tr.timePause(ctx, plain, open, &res.plain), tr.holdPlain(ctx, open, &res.plain))
	if err != nil {
		return res, err
	}

	began := time.Now()
	if err := a.strike(ctx); err != nil {
		return res, err
	}
	tr.struck.Store(true)
	slow := time.Since(began) > ttl/2
	err = target.AllAtOnce(len(tr.after), func(i int) error { return tr.after[i]() })
	if both := res.quarantined.Worst(); both > 0 {
		res.quarantined.Violations = append(res.quarantined.Violations, fmt.Sprintf("after a server forgot a lock: two holders for %v despite the quarantine", both))
	}
	if err == nil && slow && len(res.open.Violations)+len(res.quarantined.Violations) == 0 {
		err = errSlowFault // otherwise the servers would look safer than they are
	}
	return res, err
}

// via returns a target whose connections take the routes of the fault.
func (tr *trial) via(t *target.Target, follows bool) *target.Target {
	return t.Variant(func(u *serverurl.URL) {
		u.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr = tr.route(addr, follows && tr.struck.Load()); addr == "" {
				return nil, errors.New("no route to the server")
			}
			return t.URL.Dial(ctx, network, addr)
		}
	})
}

func (tr *trial) dial(ctx context.Context, t *target.Target, follows bool) (*distlock.Client, error) {
	c, err := tr.via(t, follows).Dial(ctx, distlock.WithTTL(tr.ttl), distlock.WithReleaseTimeout(100*time.Millisecond))
	if err == nil {
		tr.closers = append(tr.closers, c.Close)
	}
	return c, err
}

func (tr *trial) locker(ctx context.Context, with recipe, t *target.Target) (lockFunc, error) {
	l, err := with(ctx, t, tr.ttl)
	if err == nil {
		tr.closers = append(tr.closers, l.close)
	}
	return l.lock, err
}

// hold takes a lock with distlock. After the fault, a rival takes it too.
func (tr *trial) hold(ctx context.Context, t *target.Target, name string, follows bool, res *results.Failover) error {
	holder, err := tr.dial(ctx, t, follows)
	if err != nil {
		return err
	}
	rival, err := tr.dial(ctx, t, true)
	if err != nil {
		return err
	}
	held, err := holder.Lock(ctx, name)
	if err != nil {
		return err
	}
	times := &res.Stranded
	if follows {
		times = &res.Following
	}
	tr.after = append(tr.after, func() error {
		both, token, err := takeOver(ctx, held, rival)
		if err != nil {
			return err
		}
		tr.mu.Lock()
		defer tr.mu.Unlock()
		*times = append(*times, both)
		slices.Sort(*times)
		if err := exclusion.Follows(token, held.Token()); err != nil {
			res.Violations = append(res.Violations, fmt.Sprintf("%s: after a server forgot it: %v", name, err))
		}
		return nil
	})
	return nil
}

// holdPlain is hold for the plain recipe. Its holder has no loss signal, so it relies on the lock until the TTL is over.
func (tr *trial) holdPlain(ctx context.Context, t *target.Target, res *results.Failover) error {
	holder, err := tr.locker(ctx, plain, t.Variant(func(u *serverurl.URL) {
		u.Hosts = slices.DeleteFunc(slices.Clone(u.Hosts), func(addr string) bool { return tr.route(addr, false) == "" })
	}))
	if err != nil {
		return err
	}
	rival, err := tr.locker(ctx, plain, tr.via(t, true))
	if err != nil {
		return err
	}
	end := time.Now().Add(tr.ttl)
	tr.after = append(tr.after, func() error {
		_, err := rival(ctx, "amnesia")
		res.Stranded = []time.Duration{max(0, time.Until(end))}
		return err
	})
	_, err = holder(ctx, "amnesia")
	return err
}

// timePause lets a new client wait for a free name after the fault.
func (tr *trial) timePause(ctx context.Context, with recipe, t *target.Target, res *results.Failover) error {
	lock, err := tr.locker(ctx, with, tr.via(t, true))
	tr.after = append(tr.after, func() error {
		began := time.Now()
		lk, err := lock(ctx, "free")
		if err != nil {
			return fmt.Errorf("new lock after a server forgot its locks: %w", err)
		}
		res.Pause = time.Since(began)
		return lk.Unlock()
	})
	return err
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
