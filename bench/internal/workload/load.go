package workload

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"sync"
	"time"

	"example.com/distlock/bench/internal/results"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/testbed"
)

// A load is one round of a closed loop: each contender locks, unlocks and starts over, so it
// never has more than one request in flight. A stall of the server therefore delays the requests
// after it instead of adding to their latency. See openLoop for requests that arrive at a fixed
// rate.
type load struct {
	contenders int
	lockers    []lockFunc        // contender i uses lockers[i%len]
	names      []string          // contender i uses names[i%len]
	newNames   bool              // the names are only prefixes, and no name is used twice
	mayStarve  bool              // a contender may never get the lock
	warmup     time.Duration     // time before the measurement
	duration   time.Duration     // time of the measurement
	opTimeout  time.Duration     // limit of each Lock and each Unlock
	requests   func() int64      // default: they are not counted
	servers    []*testbed.Server // whose CPU time and writes to disk are measured
	whileHeld  func()            // called by each holder between Lock and Unlock; default runtime.Gosched
}

// errHung is returned if calls go on after their contexts have ended.
var errHung = errors.New("calls did not return in time")

// run runs a single round and returns its result. After an error, only the violations in the
// Load are valid.
func (l load) run(ctx context.Context) (results.Load, error) {
	t := newTally()
	err := l.round(ctx, t)
	return t.result(), err
}

// round runs the loop and adds its measurements to t. It returns an error if a call failed or did
// not return in time. Then only the violations in t are valid.
func (l load) round(ctx context.Context, t *tally) error {
	checkers := make([]*checker, len(l.names))
	for i := range checkers {
		checkers[i] = newChecker((l.contenders + len(l.names) - 1) / len(l.names))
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
			seat: i / len(l.names), lock: l.lockers[i%len(l.lockers)],
			name: l.names[i%len(l.names)], checker: checkers[i%len(l.names)], newNames: l.newNames,
			timeout: l.opTimeout, clock: clock, whileHeld: whileHeld, tally: t,
		}
		contenders[i] = c
		wg.Go(func() {
			if err := c.loop(runCtx); err != nil {
				err = fmt.Errorf("contender %d: %w", i, err)
				failures <- err
				stop(err)
			}
		})
	}
	m, err := l.measure(runCtx, clock, contenders)
	stop(finished)
	if !waitFor(&wg, 2*l.opTimeout+time.Second) {
		err = errors.Join(err, errHung)
	}
	for i, w := range checkers {
		t.load.Violations = append(t.load.Violations, w.violations(l.names[i])...)
	}
	if err == nil && len(failures) > 0 { // a failure after the measurement counts too
		err = <-failures
	}
	if cause := context.Cause(runCtx); err == nil && !errors.Is(cause, finished) {
		err = cause
	}
	if err == nil {
		t.addRound(l, m, contenders)
	}
	return err
}

// A measurement is what a round has cost.
type measurement struct {
	elapsed  time.Duration
	requests int64 // 0 if they cannot be counted
	cores    results.Cores

	diskBytes int64
	diskKnown bool
}

// measure opens the window after the warm-up, and closes it after the duration.
func (l load) measure(ctx context.Context, clock *window, contenders []*contender) (m measurement, err error) {
	if err := l.warmUp(ctx, contenders); err != nil {
		return m, err
	}
	before := l.count()
	diskBefore, knownBefore := testbed.DiskWrites(l.servers)
	cpu := readCPU(l.servers)
	start := clock.open()
	if err := Sleep(ctx, l.duration); err != nil {
		return m, err
	}
	for !clock.used.Load() { // a very short round; the calls have time limits
		if time.Since(start) > l.duration+l.opTimeout {
			return m, fmt.Errorf("no cycle was completed in %v", l.duration+l.opTimeout)
		}
		if err := Sleep(ctx, 5*time.Millisecond); err != nil {
			return m, err
		}
	}
	m.elapsed = clock.close().Sub(start)
	m.cores = readCPU(l.servers).cores(cpu, m.elapsed)
	disk, known := testbed.DiskWrites(l.servers)
	m.diskBytes, m.diskKnown = disk-diskBefore, known && knownBefore
	m.requests = l.count() - before
	return m, nil
}

// warmUp waits until every contender has had the lock once, and then for the warm-up time. The
// first Lock is slow: it opens connections and creates nodes that later calls reuse.
func (l load) warmUp(ctx context.Context, contenders []*contender) error {
	deadline := time.Now().Add(l.opTimeout)
	if l.mayStarve { // otherwise its call would time out, and an unfair lock would count as a failure
		deadline = time.Now().Add(min(4*l.duration, time.Second))
	}
	for _, c := range contenders {
		for !c.served.Load() && time.Now().Before(deadline) {
			if err := Sleep(ctx, 5*time.Millisecond); err != nil {
				return err
			}
		}
	}
	return Sleep(ctx, l.warmup)
}

func (l load) count() int64 {
	if l.requests == nil {
		return 0
	}
	return l.requests()
}

// Sleep waits for d. If ctx ends earlier, it returns the cause.
func Sleep(ctx context.Context, d time.Duration) error {
	task.Sleep(ctx, d)
	return context.Cause(ctx)
}

// Numbered returns n names that start with prefix.
func Numbered(prefix string, n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = prefix + "-" + strconv.Itoa(i)
	}
	return names
}
