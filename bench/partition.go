package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/faultproxy"
)

// Partition reports what happened to holders that were cut off from the servers, while a rival
// waited. Index i of both lists belongs to the same holder. Times count from the cut.
type Partition struct {
	TTL   time.Duration   `json:"ttl_ns"`
	Told  []time.Duration `json:"told_ns"`     // until the holder got the loss signal
	Rival []time.Duration `json:"rival_in_ns"` // until the rival got the lock

	Violations []string `json:"violations,omitempty"`
}

// overlaps returns for each holder when it was told minus when its rival got the lock, in
// ascending order.
func (p Partition) overlaps() []time.Duration {
	overlaps := make([]time.Duration, len(p.Told))
	for i := range overlaps {
		overlaps[i] = p.Told[i] - p.Rival[i]
	}
	slices.Sort(overlaps)
	return overlaps
}

// partitions cuts off n holders of different locks, each behind its own proxies. Like the kills
// of crashes, the cuts are spread evenly over the renewal interval.
func partitions(ctx context.Context, t *target, ttl time.Duration, n int) (Partition, error) {
	ttl, err := t.granted(ctx, ttl)
	res := Partition{TTL: ttl, Told: make([]time.Duration, n), Rival: make([]time.Duration, n)}
	if err != nil {
		return res, err
	}
	violations := make([][]string, n)
	err = eachHolder("partition", n, func(i int, name string) (err error) {
		res.Told[i], res.Rival[i], violations[i], err = partition(ctx, t, name, ttl, phase(ttl, i, n))
		return err
	})
	res.Violations = slices.Concat(violations...)
	return res, err
}

// phase returns the i-th of n moments that are spread evenly over the renewal interval.
func phase(ttl time.Duration, i, n int) time.Duration {
	return ttl / 3 * time.Duration(i) / time.Duration(n)
}

func partition(ctx context.Context, t *target, name string, ttl, phase time.Duration) (told, rivalIn time.Duration, violations []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*ttl+electionLimit)
	defer cancel()
	via, links := t.behindProxies()
	defer links.close()
	holder, err := via.dial(ctx, distlock.WithTTL(ttl), distlock.WithReleaseTimeout(100*time.Millisecond))
	if err != nil {
		return 0, 0, nil, err
	}
	defer holder.Close()
	rival, err := t.dial(ctx, distlock.WithTTL(ttl))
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
	_ = sleep(ctx, ttl/2+phase) // long enough for a first renewal; if ctx ends, so does the rival's Lock
	early := held.Err()
	links.set((*faultproxy.Proxy).Cut)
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
