package bench

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock"
)

// A load is a closed loop: each contender locks, unlocks and starts over, so it never has
// more than one request in flight. A stall of the server therefore delays the requests
// after it instead of adding to their latency. The percentiles show what one caller sees,
// not what requests would see that arrive at a fixed rate.
type load struct {
	contenders int
	lockers    []distlock.Locker // contender i uses lockers[i%len]
	names      []string          // contender i uses names[i%len]
	warmup     time.Duration     // time before the measurement
	duration   time.Duration     // time of the measurement
	opTimeout  time.Duration     // limit of each Lock and each Unlock
	requests   func(context.Context) (int64, error)
	whileHeld  func() // called by each holder between Lock and Unlock; default runtime.Gosched
}

// Load is the result of a closed loop, without its warm-up.
type Load struct {
	Contenders      int     `json:"contenders"`
	Lockers         int     `json:"lockers"`
	Names           int     `json:"names"`
	Seconds         float64 `json:"seconds"`
	Cycles          int64   `json:"cycles"`
	CyclesPerSecond float64 `json:"cycles_per_second"`

	// RequestsPerCycle counts all requests to the servers, including renewals and
	// heartbeats. It is 0 if they cannot be counted.
	RequestsPerCycle float64 `json:"requests_per_cycle,omitempty"`

	Acquire Quantiles `json:"acquire"` // duration of Lock; if the run ends during a wait, the time waited so far
	Release Quantiles `json:"release"` // duration of Unlock
	Handoff Quantiles `json:"handoff"` // from the call of Unlock until the next holder's Lock returns

	Shares    []int64 `json:"shares,omitempty"` // cycles of each contender
	Jain      float64 `json:"jain,omitempty"`   // Jain's fairness index of Shares
	Overtaken float64 `json:"overtaken"`        // share of waits during which another contender got the lock twice
	Lost      int64   `json:"lost"`             // locks lost while held
	Repeated  int64   `json:"repeated"`         // calls of Unlock that were repeated because their outcome was unknown
	Open      string  `json:"open,omitempty"`   // error of one of those calls

	OutOfTurn float64   `json:"out_of_turn"`     // share of grants to a contender that had the lock during a wait that still goes on
	Rates     []float64 `json:"rates,omitempty"` // cycles per second in each round
	Cores     Cores     `json:"cores"`

	Violations []string `json:"violations,omitempty"`
}

// Cores reports how many CPU cores were in use during a load, on average. A field is 0 if it is
// unknown.
type Cores struct {
	Client  float64 `json:"client"`         // by this process
	Servers float64 `json:"servers"`        // by all servers of the backend
	Busiest float64 `json:"busiest_server"` // by the busiest of them
	Idle    float64 `json:"idle"`           // by no process of the machine
	Disk    float64 `json:"idle_for_disk"`  // the part of Idle in which a process waited for the disk
}

// errHung is returned if calls go on after their contexts have ended.
var errHung = errors.New("calls did not return in time")

// run runs the loop and returns its result. It returns an error if a call failed or did
// not return in time. Then only the violations in the Load are valid.
func (l load) run(ctx context.Context) (Load, error) {
	res := Load{Contenders: l.contenders, Lockers: len(l.lockers), Names: len(l.names)}

	checkers := make([]*checker, len(l.names))
	for i := range checkers {
		checkers[i] = newChecker(l.contenders)
	}

	runCtx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	finished := errors.New("measurement finished")

	whileHeld := l.whileHeld
	if whileHeld == nil {
		whileHeld = runtime.Gosched // without a pause, two holders would hardly ever overlap
	}
	clock := &window{}
	contenders := make([]*contender, l.contenders)
	failures := make(chan error, l.contenders)
	var wg sync.WaitGroup
	for i := range contenders {
		c := &contender{
			id: i, locker: l.lockers[i%len(l.lockers)],
			name: l.names[i%len(l.names)], checker: checkers[i%len(l.names)],
			timeout: l.opTimeout, clock: clock, whileHeld: whileHeld,
			acquire: newRecorder(), release: newRecorder(), handoff: newRecorder(),
		}
		contenders[i] = c
		wg.Go(func() {
			if err := c.loop(runCtx); err != nil {
				err = fmt.Errorf("contender %d: %w", c.id, err)
				failures <- err
				stop(err)
			}
		})
	}

	done := make(chan struct{})
	go func() { wg.Wait(); close(done) }()
	err := func() error {
		if err := l.warmUp(runCtx, contenders); err != nil {
			return err
		}
		before, countErr := l.count(runCtx)
		start := clock.open()
		if err := sleep(runCtx, l.duration); err != nil {
			return err
		}
		res.Seconds = clock.close().Sub(start).Seconds()
		after, err := l.count(runCtx)
		if countErr == nil && err == nil {
			res.RequestsPerCycle = float64(after - before) // divided below
		}
		return nil
	}()
	stop(finished)

	select {
	case <-done:
	case <-time.After(2*l.opTimeout + time.Second):
		// The contenders still write to their recorders, so these must not be read.
		return Load{Contenders: res.Contenders}, errHung
	}
	for i, w := range checkers {
		res.Violations = append(res.Violations, w.violations(l.names[i])...)
	}
	if err == nil && len(failures) > 0 { // a failure after the measurement counts too
		err = <-failures
	}
	if err == nil {
		if cause := context.Cause(runCtx); !errors.Is(cause, finished) {
			err = cause
		}
	}
	if err != nil {
		return Load{Contenders: res.Contenders, Violations: res.Violations}, err
	}

	acquire, release, handoff := newRecorder(), newRecorder(), newRecorder()
	var waits, overtaken int64
	for _, c := range contenders {
		acquire.merge(c.acquire)
		release.merge(c.release)
		handoff.merge(c.handoff)
		res.Cycles += c.cycles
		res.Lost += c.lost
		res.Repeated += c.repeated
		if c.open != nil && res.Open == "" {
			res.Open = c.open.Error()
		}
		res.Shares = append(res.Shares, c.cycles)
		waits += c.waits
		overtaken += c.overtaken
	}
	if res.Cycles == 0 {
		return res, fmt.Errorf("no cycle was completed in %v", l.duration)
	}
	res.CyclesPerSecond = float64(res.Cycles) / res.Seconds
	res.RequestsPerCycle /= float64(res.Cycles)
	res.Acquire, res.Release = acquire.quantiles(), release.quantiles()
	res.Jain = jain(res.Shares)
	if waits > 0 {
		res.Overtaken = float64(overtaken) / float64(waits)
	}
	if l.contenders > len(l.names) { // otherwise nobody waits for a lock
		res.Handoff = handoff.quantiles()
	}
	return res, nil
}

// warmUp waits for the warm-up time and until every contender has had the lock once. The
// first Lock is slow: it opens connections and creates nodes that later calls reuse.
func (l load) warmUp(ctx context.Context, contenders []*contender) error {
	if err := sleep(ctx, l.warmup); err != nil {
		return err
	}
	deadline := time.Now().Add(l.opTimeout)
	for _, c := range contenders {
		for !c.served.Load() && time.Now().Before(deadline) {
			if err := sleep(ctx, 5*time.Millisecond); err != nil {
				return err
			}
		}
	}
	return nil
}

var errNoCount = errors.New("requests of this backend are not counted")

func (l load) count(ctx context.Context) (int64, error) {
	if l.requests == nil {
		return 0, errNoCount
	}
	return l.requests(ctx)
}

// A window is the time of the measurement.
type window struct{ start, end atomic.Pointer[time.Time] }

func (w *window) open() time.Time  { now := time.Now(); w.start.Store(&now); return now }
func (w *window) close() time.Time { now := time.Now(); w.end.Store(&now); return now }

func (w *window) has(t time.Time) bool {
	start, end := w.start.Load(), w.end.Load()
	return start != nil && !t.Before(*start) && (end == nil || t.Before(*end))
}

type contender struct {
	id        int
	locker    distlock.Locker
	name      string
	checker   *checker
	timeout   time.Duration
	clock     *window
	whileHeld func()

	served atomic.Bool // has had the lock at least once

	acquire, release, handoff *recorder
	cycles, waits, overtaken  int64
	lost, repeated            int64
	open                      error // error of the first Unlock that was repeated
}

// loop locks and unlocks until ctx ends or a call fails.
func (c *contender) loop(ctx context.Context) error {
	for ctx.Err() == nil {
		grantsBefore := c.checker.startWait()
		called := time.Now()
		lk, err := c.lock(ctx)
		granted := time.Now()
		if err != nil {
			if ctx.Err() == nil {
				return err
			}
			if c.clock.has(called) {
				c.acquire.add(granted.Sub(called))
			}
			return nil
		}
		c.served.Store(true)
		seen := c.checker.acquired(c.id, grantsBefore, lk, granted)

		c.whileHeld()

		unlocking := time.Now()
		c.checker.releasing(lk, unlocking)
		err = c.unlock(ctx, lk)
		released := time.Now()

		switch {
		case errors.Is(err, distlock.ErrLost):
			c.lost++
		case err != nil:
			return err
		}
		if c.clock.has(called) {
			c.acquire.add(granted.Sub(called))
			c.release.add(released.Sub(unlocking))
			c.waits++
			if seen.overtaken {
				c.overtaken++
			}
			if seen.handoff > 0 {
				c.handoff.add(seen.handoff)
			}
		}
		if c.clock.has(released) {
			c.cycles++
		}
	}
	return nil
}

func (c *contender) lock(ctx context.Context) (*distlock.Lock, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	return c.locker.Lock(ctx, c.name)
}

// unlock returns when the release is confirmed. It goes on after ctx has ended, so that no
// lock is left behind after the run.
func (c *contender) unlock(ctx context.Context, lk *distlock.Lock) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.timeout)
	defer cancel()
	for {
		err := lk.Unlock()
		if err == nil || errors.Is(err, distlock.ErrLost) || errors.Is(err, distlock.ErrNotHeld) {
			return err
		}
		// The outcome is unknown. Unlock may be called again until it is known.
		if sleep(ctx, 10*time.Millisecond) != nil {
			return err
		}
		if c.repeated++; c.open == nil {
			c.open = err
		}
	}
}

// sleep waits for d. If ctx ends earlier, it returns the cause.
func sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// numbered returns n names that start with prefix.
func numbered(prefix string, n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = prefix + "-" + strconv.Itoa(i)
	}
	return names
}
