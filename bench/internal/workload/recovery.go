package workload

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/target"
)

// recovery kills a server while clients hold, wait for and release locks. If pause is
// set, it pauses the server instead. It chooses the leader if there is one. In the end, it
// restarts the server.
func recovery(ctx context.Context, t *target.Target, ttl time.Duration, pause bool) (res results.Recovery, err error) {
	switch {
	case t.Fault == nil:
		return res, errExternal
	case pause && len(t.URL.Hosts) == 1:
		return res, results.ErrOnlyServer
	}

	// Each call has its own client. With a shared connection, one call would notice the
	// failure for the others.
	lockers, closeAll, err := t.DialAll(ctx, 4*results.RecoveryClients, distlock.WithTTL(ttl))
	if err != nil {
		return res, err
	}
	defer closeAll()

	callCtx, cancel := context.WithTimeout(ctx, 4*ttl+longestPause) // much longer than a lease, an election or the quarantine of a restart
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	var (
		failed time.Time
		calls  []func() // to start after the failure
		mu     sync.Mutex
		errs   []error
	)
	// measure registers a call that starts after the failure, and records how long it
	// takes.
	measure := func(times *[]time.Duration, what string, call func(context.Context) error) {
		calls = append(calls, func() {
			err := Persist(callCtx, call)
			took := time.Since(failed)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				errs = append(errs, fmt.Errorf("%s after the failure of a server: %w", what, err))
				return
			}
			*times = append(*times, took)
		})
	}

	var held []*distlock.Lock
	checkers := map[string]*checker{}
	for i, name := range Numbered("recovery", results.RecoveryClients) {
		holder, releaser, waiter, newcomer := lockers[4*i], lockers[4*i+1], lockers[4*i+2], lockers[4*i+3]

		lk, err := holder.Lock(callCtx, name+"-held")
		if err != nil {
			return res, err
		}
		// With Redlock, a new lock may exist on a bare majority of the nodes. A renewal
		// adds it to the others.
		if err := lk.Renew(callCtx); err != nil {
			return res, err
		}
		held = append(held, lk)
		measure(&res.Renewal, "renewal", lk.Renew)

		passed, err := releaser.Lock(callCtx, name+"-passed")
		if err != nil {
			return res, err
		}
		w := newChecker(2)
		checkers[passed.Name()] = w
		w.acquired(0, passed, time.Now())
		measure(&res.Release, "release", func(context.Context) error { return passed.Unlock() })
		got := make(chan error, 1)
		wg.Go(func() {
			got <- Persist(callCtx, func(ctx context.Context) error {
				lk, err := waiter.Lock(ctx, passed.Name())
				if err == nil {
					w.acquired(1, lk, time.Now())
				}
				return err
			})
		})
		measure(&res.Handoff, "hand-off", func(context.Context) error { return <-got })

		measure(&res.Lock, "new lock", func(ctx context.Context) error {
			_, err := newcomer.Lock(ctx, name+"-free")
			return err
		})
	}
	if err := Sleep(ctx, 500*time.Millisecond); err != nil { // until the waiters are waiting
		return res, err
	}

	order, err := t.LeaderFirst(ctx)
	if err != nil {
		return res, err
	}
	server := t.Fault(order[0])
	ended := func() error { return nil }
	if pause {
		err = server.Pause(ctx)
	} else {
		ended, err = startKill(ctx, order[0], server.Kill)
	}
	if err != nil {
		return res, err
	}
	failed = time.Now()
	restart := sync.OnceValue(func() error { return errors.Join(ended(), server.Restart(ctx, true)) })
	if len(order) == 1 { // no other server can take over
		wg.Go(func() { _ = restart() }) // the error is reported below
	}
	for _, call := range calls {
		wg.Go(call)
	}
	wg.Wait()
	err = errors.Join(append(errs, restart())...)

	for _, times := range [][]time.Duration{res.Renewal, res.Release, res.Handoff, res.Lock} {
		slices.Sort(times)
	}
	for _, lk := range held {
		if lk.Err() != nil {
			res.Lost++
			continue
		}
		violations, rivalErr := rival(ctx, t, lk)
		res.Violations, err = append(res.Violations, violations...), errors.Join(err, rivalErr)
	}
	for name, w := range checkers {
		res.Violations = append(res.Violations, w.violations(name)...)
	}
	return res, err
}

// startKill calls kill, and returns as soon as the server at addr drops its connections. For a
// container, kill itself returns 100 ms or more after that. Call wait once to get its result.
func startKill(ctx context.Context, addr string, kill func(context.Context) error) (wait func() error, err error) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	result := make(chan error, 1)
	go func() {
		defer c.Close()
		result <- kill(ctx)
	}()
	_, _ = io.Copy(io.Discard, c) // a reset also ends the connection
	return func() error { return <-result }, nil
}

// Persist repeats call until it succeeds or returns distlock.ErrNotHeld.
func Persist(ctx context.Context, call func(context.Context) error) error {
	for {
		err := call(ctx)
		if err == nil || errors.Is(err, distlock.ErrNotHeld) {
			return nil
		}
		if Sleep(ctx, 10*time.Millisecond) != nil {
			return err
		}
	}
}
