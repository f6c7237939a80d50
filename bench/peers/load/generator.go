package main

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	vegeta "github.com/tsenart/vegeta/v12/lib"

	"example.com/distlock/bench/internal/workload"
)

// A call is what a service does for one request.
type call func(context.Context) error

// A transport answers vegeta's requests by calling a function.
type transport func() error

func (t transport) RoundTrip(*http.Request) (*http.Response, error) {
	if err := t(); err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
}

// stream starts rate calls a second for d, and waits for them. It fails if it cannot keep that rate.
func stream(ctx context.Context, rate float64, d time.Duration, f call) (outcomes, error) {
	all := generate(ctx, vegeta.Rate{Freq: 1, Per: time.Duration(float64(time.Second) / rate)}, vegeta.DefaultMaxWorkers, d, f)
	if planned := rate * d.Seconds(); float64(len(all)) < 0.95*planned {
		return all, fmt.Errorf("started only %d of %.0f calls: the machine is too busy", len(all), planned)
	}
	return all, nil
}

// repeat lets each caller make one call after another for d. It fails if no call succeeds.
func repeat(ctx context.Context, callers uint64, d time.Duration, f call) (outcomes, error) {
	all := generate(ctx, vegeta.Rate{}, callers, d, f)
	if all.failed() == len(all) {
		return nil, fmt.Errorf("no call succeeded: %s", all.firstError())
	}
	return all, nil
}

// keepCalling starts rate calls a second until ctx ends, and lets them finish.
func keepCalling(ctx context.Context, rate int, f call) {
	generate(ctx, vegeta.Rate{Freq: rate, Per: time.Second}, vegeta.DefaultMaxWorkers, time.Hour, func(ctx context.Context) error {
		return f(context.WithoutCancel(ctx))
	})
}

// inBatches makes exactly n numbered calls, and starts a batch of them in each interval. It records only their errors.
func inBatches(ctx context.Context, n, batch int, interval time.Duration, f func(i int) error) outcomes {
	all, start := make(outcomes, n), time.Now()
	var calls sync.WaitGroup
	for i := range all {
		_ = workload.Sleep(ctx, time.Duration(i/batch)*interval-time.Since(start)) // the calls end with ctx too
		calls.Go(func() {
			if err := f(i); err != nil {
				all[i].err = err.Error()
			}
		})
	}
	calls.Wait()
	return all
}

func generate(ctx context.Context, rate vegeta.Rate, callers uint64, d time.Duration, f call) (all outcomes) {
	calls, cancel := context.WithTimeout(ctx, d+time.Minute) // ends calls that hang
	defer cancel()
	client := &http.Client{Transport: transport(func() error { return f(calls) })}
	generator := vegeta.NewAttacker(vegeta.Client(client), vegeta.MaxWorkers(callers))
	defer context.AfterFunc(ctx, func() { generator.Stop() })()
	start := time.Now()
	for r := range generator.Attack(vegeta.NewStaticTargeter(vegeta.Target{Method: http.MethodGet}), rate, d, "") {
		all = append(all, outcome{r.Timestamp.Sub(start), r.Latency, strings.TrimPrefix(r.Error, `Get "": `)})
	}
	return all
}

// An outcome is the result of one call.
type outcome struct {
	began time.Duration // since the start of the load
	took  time.Duration
	err   string // empty after a success
}

type outcomes []outcome

func (all outcomes) where(keep func(outcome) bool) outcomes {
	return slices.DeleteFunc(slices.Clone(all), func(o outcome) bool { return !keep(o) })
}

func (all outcomes) begunIn(from, to time.Duration) outcomes {
	return all.where(func(o outcome) bool { return from <= o.began && o.began < to })
}

func (all outcomes) failed() int { return len(all.where(func(o outcome) bool { return o.err != "" })) }

// percentFailed returns NaN if there were no calls, which misses every goal.
func (all outcomes) percentFailed() float64 { return 100 * float64(all.failed()) / float64(len(all)) }

func (all outcomes) firstError() string {
	for _, o := range all {
		if o.err != "" {
			return o.err
		}
	}
	return ""
}
