package bench

import (
	"context"
	"sync"
	"time"

	"example.com/distlock/internal/pace"
)

// Latency is the result of an open loop: calls of Lock for free names start at a fixed rate,
// whether or not the earlier ones have returned.
type Latency struct {
	Rate    float64         `json:"calls_per_second"`
	Acquire Quantiles       `json:"acquire"`    // from the intended start of a call until it returned
	Medians []time.Duration `json:"medians_ns"` // median of each round

	// Members is set if the added time also applied between the servers.
	Members bool `json:"between_members,omitempty"`
}

// An openLoop is one round of calls at a fixed rate. It times each call from the moment at which it
// should have started. So a stall of the server counts for every call that it holds up, and not
// only for the first one.
type openLoop struct {
	lock      lockFunc
	rate      float64 // calls per second
	duration  time.Duration
	opTimeout time.Duration // limit of a call, from its intended start
}

// openNames is the number of names, and so of calls in progress. Further calls wait for a name,
// and that wait counts.
const openNames = 32

// round returns the latency of each call.
func (o openLoop) round(ctx context.Context) ([]time.Duration, error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	free := make(chan string, openNames)
	for _, name := range numbered("bench", openNames) {
		free <- name
	}
	call := func(intended time.Time) (took time.Duration) {
		ctx, cancel := context.WithDeadline(ctx, intended.Add(o.opTimeout))
		defer cancel()
		name := <-free
		defer func() { free <- name }()
		lk, err := o.lock(ctx, name)
		took = time.Since(intended)
		if err == nil {
			err = lk.Unlock()
		}
		if err != nil {
			stop(err)
		}
		return took
	}

	// The first call for a name is slow: it opens connections and creates nodes.
	var wg sync.WaitGroup
	for range openNames {
		wg.Go(func() { call(time.Now()) })
	}
	if !waitFor(&wg, 2*o.opTimeout) {
		return nil, errHung
	}

	times := make([]time.Duration, max(1, int(o.rate*o.duration.Seconds())))
	start := time.Now()
	for i := 0; i < len(times) && ctx.Err() == nil; i++ {
		intended := start.Add(time.Duration(float64(i+1) / o.rate * float64(time.Second)))
		pace.Until(intended)
		wg.Go(func() { times[i] = call(intended) })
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

// addRound adds the latencies of one round. all contains those of the earlier rounds.
func (l *Latency) addRound(all *recorder, times []time.Duration) {
	round := newRecorder()
	for _, d := range times {
		round.add(d)
	}
	all.merge(round)
	l.Acquire, l.Medians = all.quantiles(), append(l.Medians, round.quantiles().P50)
}
