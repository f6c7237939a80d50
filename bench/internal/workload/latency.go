package workload

import (
	"context"
	"sync"
	"time"

	"example.com/distlock/bench/internal/results"
	"example.com/distlock/internal/harness/precise"
)

// An openLoop is one round of calls at a fixed rate. It times each call from the moment at which it
// should have started. So a stall of the server counts for every call that it holds up, and not
// only for the first one.
type openLoop struct {
	lockers   []lockFunc // take turns
	rate      float64    // calls per second
	duration  time.Duration
	opTimeout time.Duration // limit of a call, from its intended start
}

// openNames is the number of names, and so of calls in progress. Further calls wait for a name,
// and that wait counts.
const openNames = 32

// openLockers is the number of clients. ZooKeeper answers the requests of one client in order, so
// with a single client, a call would also wait for the writes of other calls.
const openLockers = 6

// A timing says when a call of Lock began and returned, counted from its intended start.
type timing struct{ began, returned time.Duration }

func (o openLoop) round(ctx context.Context) ([]timing, error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	free := make(chan string, openNames)
	for _, name := range Numbered("bench", openNames) {
		free <- name
	}
	call := func(i int, intended time.Time) (t timing) {
		ctx, cancel := context.WithDeadline(ctx, intended.Add(o.opTimeout))
		defer cancel()
		name := <-free
		defer func() { free <- name }()
		t.began = time.Since(intended)
		lk, err := o.lockers[i%len(o.lockers)](ctx, name)
		t.returned = time.Since(intended)
		if err == nil {
			err = lk.Unlock()
		}
		if err != nil {
			stop(err)
		}
		return t
	}

	// The first call for a name is slow: it opens connections and creates nodes.
	var wg sync.WaitGroup
	for i := range openNames {
		wg.Go(func() { call(i, time.Now()) })
	}
	if !waitFor(&wg, 2*o.opTimeout) {
		return nil, errHung
	}

	times := make([]timing, max(1, int(o.rate*o.duration.Seconds())))
	start := time.Now()
	for i := 0; i < len(times) && ctx.Err() == nil; i++ {
		intended := start.Add(time.Duration(float64(i+1) / o.rate * float64(time.Second)))
		precise.SleepUntil(intended)
		wg.Go(func() { times[i] = call(i, intended) })
	}
	if !waitFor(&wg, 2*o.opTimeout) {
		return nil, errHung
	}
	return times, context.Cause(ctx)
}

// waitFor reports whether the goroutines of wg have ended within the limit.
func waitFor(wg *sync.WaitGroup, limit time.Duration) bool {
	done := make(chan struct{})
	go func() { wg.Wait(); close(done) }()
	select {
	case <-done:
		return true
	case <-time.After(limit):
		return false
	}
}

// addRound adds the calls of one round to l. all contains those of all rounds so far.
func addRound(l *results.Latency, round, all []timing) {
	quantiles := func(calls []timing) (began, returned results.Quantiles) {
		b, r := newRecorder(), newRecorder()
		for _, c := range calls {
			b.add(c.began)
			r.add(c.returned)
		}
		return b.quantiles(), r.quantiles()
	}
	_, ofRound := quantiles(round)
	began, returned := quantiles(all)
	l.Acquire, l.Late, l.Medians = returned, began.P50, append(l.Medians, ofRound.P50)
}
