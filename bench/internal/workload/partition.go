package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/internal/harness/faultproxy"
)

// partitions cuts off n holders of different locks, each behind its own proxies. Like the kills
// of crashes, the cuts are spread evenly over the renewal interval.
func partitions(ctx context.Context, t *target.Target, ttl time.Duration, n int) (results.Partition, error) {
	if err := checkProxies(ctx, t); err != nil {
		return results.Partition{}, err
	}
	ttl, err := t.Granted(ctx, ttl)
	res := results.Partition{TTL: ttl, Told: make([]time.Duration, n), Rival: make([]time.Duration, n)}
	if err != nil {
		return res, err
	}
	violations := make([][]string, n)
	err = eachHolder(ctx, "partition", n, func(i int, name string) (err error) {
		res.Told[i], res.Rival[i], violations[i], err = partition(ctx, t, name, ttl, phase(ttl, i, n))
		return err
	})
	res.Violations = slices.Concat(violations...)
	return res, err
}

var errNoDial = errors.New("the driver opens no TCP or Unix connection through driver.Config.Dial, so its requests cannot be cut off or delayed")

// checkProxies returns errNoDial if the requests of a new client bypass its proxies.
func checkProxies(ctx context.Context, t *target.Target) error {
	if !results.Registered(t.Backend) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, defaultCallLimit)
	defer cancel()
	via, links := t.BehindProxies()
	defer links.Close()
	c, err := via.Dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	if err = lockOnce(ctx, c); err == nil && links.MaxRequestBytes() == 0 {
		return errNoDial
	}
	return err
}

// phase returns the i-th of n moments that are spread evenly over the renewal interval.
func phase(ttl time.Duration, i, n int) time.Duration {
	return ttl / 3 * time.Duration(i) / time.Duration(n)
}

func partition(ctx context.Context, t *target.Target, name string, ttl, phase time.Duration) (told, rivalIn time.Duration, violations []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*ttl+electionLimit)
	defer cancel()
	via, links := t.BehindProxies()
	defer links.Close()
	holder, err := via.Dial(ctx, distlock.WithTTL(ttl), distlock.WithReleaseTimeout(100*time.Millisecond))
	if err != nil {
		return 0, 0, nil, err
	}
	defer holder.Close()
	rival, err := t.Dial(ctx, distlock.WithTTL(ttl))
	if err != nil {
		return 0, 0, nil, err
	}
	defer rival.Close()

	held, err := holder.Lock(ctx, name)
	if err != nil {
		return 0, 0, nil, err
	}
	w := newChecker(2)
	w.acquired(0, held, time.Now())

	var toldAt, rivalAt time.Time
	var rivalErr error
	var wg sync.WaitGroup
	wg.Go(func() { toldAt = whenLost(ctx, held) })
	wg.Go(func() {
		var lk *distlock.Lock
		lk, rivalErr = rival.Lock(ctx, name)
		if rivalAt = time.Now(); rivalErr == nil {
			w.acquired(1, lk, rivalAt)
			_ = lk.Unlock() // the result does not depend on it
		}
	})
	_ = Sleep(ctx, ttl/2+phase) // long enough for a first renewal; if ctx ends, so does the rival's Lock
	early := held.Err()
	links.Set((*faultproxy.Proxy).Cut)
	cut := time.Now()
	wg.Wait()

	switch {
	case rivalErr != nil:
		err = fmt.Errorf("wait for the lock of a holder that is cut off: %w", rivalErr)
	case early != nil:
		err = fmt.Errorf("before the partition: %w", early)
	case toldAt.IsZero():
		err = errors.New("the holder that is cut off got no loss signal")
	}
	return toldAt.Sub(cut), rivalAt.Sub(cut), w.violations(name), err
}

// whenLost waits for the loss signal and returns its time. It returns zero if ctx ends first.
func whenLost(ctx context.Context, lk *distlock.Lock) time.Time {
	select {
	case <-lk.Lost():
		return time.Now()
	case <-ctx.Done():
		return time.Time{}
	}
}
