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

// failover holds back the replication, lets 2n clients take a lock each, kills the primary and
// promotes the replica at once. The two holders that follow are the result, not a violation: Redis
// does not promise more. A token that does not grow is one.
func failover(ctx context.Context, primary, replica *testbed.Server, ttl time.Duration, n int) (results.Failover, error) {
	res := results.Failover{TTL: ttl}
	ctx, cancel := context.WithTimeout(ctx, 5*ttl+electionLimit)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	t, err := target.Of("redis", []*testbed.Server{primary})
	if err != nil {
		return res, err
	}
	var promoted atomic.Bool
	connect := func(follows bool) (*distlock.Client, error) {
		return t.Variant(func(u *serverurl.URL) {
			u.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
				if follows && promoted.Load() { // as Sentinel or a DNS name would tell it
					addr = replica.Addr()
				}
				return t.URL.Dial(ctx, network, addr)
			}
		}).Dial(ctx, distlock.WithTTL(ttl), distlock.WithReleaseTimeout(100*time.Millisecond))
	}

	type holder struct {
		lock          *distlock.Lock
		list          *[]time.Duration
		told, rivalIn time.Time
	}
	var holders []*holder
	replica.Link().Cut()
	for i, name := range Numbered("failover", 2*n) {
		h := &holder{list: &res.Following}
		if i%2 == 1 {
			h.list = &res.Stranded
		}
		c, err := connect(h.list == &res.Following)
		if err != nil {
			return res, err
		}
		defer c.Close()
		if h.lock, err = c.Lock(ctx, name); err != nil {
			return res, err
		}
		holders = append(holders, h)
		wg.Go(func() { h.told = whenLost(ctx, h.lock) })
		// Spread the renewals evenly over their interval.
		if err := Sleep(ctx, phase(ttl, 1, 2*n)); err != nil {
			return res, err
		}
	}

	if err := errors.Join(primary.Fault().Kill(ctx), replica.Fault().Promote(ctx)); err != nil {
		return res, err
	}
	promoted.Store(true)
	rival, err := connect(true)
	if err != nil {
		return res, err
	}
	defer rival.Close()
	for _, h := range holders {
		lk, err := rival.Lock(ctx, h.lock.Name())
		if err != nil {
			return res, fmt.Errorf("lock after the failover: %w", err)
		}
		h.rivalIn = time.Now()
		defer func() { _ = lk.Unlock() }() // the result does not depend on it
		if err := exclusion.Follows(lk.Token(), h.lock.Token()); err != nil {
			res.Violations = append(res.Violations, fmt.Sprintf("%s: after a failover: %v", lk.Name(), err))
		}
	}
	wg.Wait()
	for _, h := range holders {
		if h.told.IsZero() {
			return res, fmt.Errorf("wait for the loss signal after the failover: %w", context.Cause(ctx))
		}
		*h.list = append(*h.list, max(0, h.told.Sub(h.rivalIn)))
	}
	slices.Sort(res.Following)
	slices.Sort(res.Stranded)
	return res, nil
}
