package conformance

import (
	"context"
	"strings"
	"testing"
	"time"

	"example.com/distlock/internal/lib/core/task"

	"example.com/distlock"
)

// fakeStall stalls for longer than the case tolerates.
func fakeStall(e *env) {
	e.tolerate(5*time.Millisecond, 0)
	blockMeters(10 * time.Millisecond)
}

// blockMeters makes the meters see a stall.
func blockMeters(d time.Duration) {
	stalls.mu.Lock()
	defer stalls.mu.Unlock()
	time.Sleep(d)
}

// fakeShortStalls makes the meters see a stall of this length in each second of a wait that has just timed out.
func fakeShortStalls(length time.Duration) {
	stalls.mu.Lock()
	defer stalls.mu.Unlock()
	stalls.list = nil
	for ago := waitTimeout - time.Second; ago >= 0; ago -= time.Second {
		stalls.list = append(stalls.list, stall{time.Now().Add(-ago), length})
	}
}

// secondHolder stalls, and returns a call that has got a lock before the deadline of its holder.
func secondHolder(e *env) *pending {
	name := e.name("x")
	e.take(e.locker(), name)
	p := e.wait(e.ctx, e.locker(), name)
	e.expire(name)
	e.await(p.done, "the waiter to get the lock")
	fakeStall(e)
	return p
}

func recordInMemory(t *testing.T, run func(*env)) (failed bool, log string) {
	r := newPlantedRun(t)
	return record(t.Context(), Case{Name: "planted/case", run: run}, r.harness(*r.newScope(), nil))
}

func TestTrials(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: waits in real time")
	}
	for _, c := range []struct {
		name   string
		run    func(e *env, trial int)
		trials int
		fails  bool
	}{
		{"failure after a stall", func(e *env, _ int) { fakeStall(e); e.Error("wrong") }, 1, true},
		{"expiry without a stall", func(e *env, _ int) { e.unlessStalled().Error("expired") }, 1, true},
		{"stall that is short for the TTL", func(e *env, _ int) {
			e.locker()
			blockMeters(10 * time.Millisecond)
			e.unlessStalled().Error("expired")
		}, 1, true},
		{"stall that is long for a request", func(e *env, trial int) {
			if e.locker(); trial == 1 {
				blockMeters(task.MaxCall / 3)
				e.unlessStalled().Error("timed out")
			}
		}, 2, false},
		{"stall without a failure", func(e *env, _ int) { fakeStall(e) }, 1, false},
		{"expiry after a stall", func(e *env, trial int) {
			if trial == 1 {
				e.Cleanup(func() { e.unlessStalled().Fatal("data are left") })
				fakeStall(e)
				e.unlessStalled().Fatal("expired")
				e.Error("Fatal has returned")
			}
		}, 2, false},
		{"expiry before a stall", func(e *env, _ int) {
			e.unlessStalled().Error("expired")
			fakeStall(e)
			e.unlessStalled().Error("expired again")
		}, 1, true},
		{"expiry after each stall", func(e *env, _ int) { fakeStall(e); e.unlessStalled().Error("expired") }, maxTrials, true},
		{"failure after the end of a stalled trial", func(e *env, _ int) {
			e.Cleanup(func() { e.unlessStalled().Error("data are left") })
			fakeStall(e)
		}, 1, true},
		{"stall before a timer is due", func(e *env, _ int) {
			fakeStall(e)
			e.unlessStalledSince(time.Now().Add(time.Hour), 0).Error("late")
		}, 1, true},
		{"stall while a timer is due", func(e *env, trial int) {
			if due := time.Now(); trial == 1 {
				blockMeters(10 * time.Millisecond)
				e.unlessStalledSince(due, 5*time.Millisecond).Error("late")
			}
		}, 2, false},
		{"short stalls that take most of a wait", func(e *env, trial int) {
			if trial == 1 {
				fakeShortStalls(800 * time.Millisecond)
				e.unlessStalledInWait().Error("timed out")
			}
		}, 2, false},
		{"short stalls that leave most of a wait", func(e *env, _ int) {
			fakeShortStalls(400 * time.Millisecond)
			e.unlessStalledInWait().Error("timed out")
		}, 1, true},
		{"a waiter gets a held lock after a stall", func(e *env, _ int) { secondHolder(e).mustWait("it is held") }, 1, true},
		{"a waiter that should fail gets a held lock after a stall", func(e *env, _ int) { _ = secondHolder(e).failed() }, 1, true},
		{"failure in a spoiled trial", func(e *env, _ int) {
			fakeStall(e)
			e.unlessStalled().Error("expired")
			e.Error("wrong")
		}, 1, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			trials := 0
			failed, log := recordInMemory(t, func(e *env) { trials++; c.run(e, trials) })
			if trials != c.trials || failed != c.fails {
				t.Errorf("%d trials, failed: %v; want %d, %v\n%s", trials, failed, c.trials, c.fails, log)
			}
		})
	}
}

func TestOverlapNeedsAHolder(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: waits in real time")
	}
	for _, c := range []struct {
		name    string
		hold    func(e *env, name string)
		certain bool
	}{
		{"held", func(e *env, name string) {
			e.began = e.began.Add(-time.Hour)
			e.take(e.locker(), name)
		}, true},
		{"taken away before its time", func(e *env, name string) {
			lk := e.take(e.locker(), name)
			e.expire(name)
			e.lost(lk)
		}, true},
		{"expired", func(e *env, name string) {
			e.lost(e.lock(e.locker(), name, distlock.WithMaxHold(time.Millisecond)))
		}, false},
		{"the older of two sharers has expired", func(e *env, name string) {
			e.shared = true
			e.lost(e.lock(e.locker(), name, distlock.Shared(), distlock.WithMaxHold(time.Millisecond)))
			e.lock(e.locker(), name, distlock.Shared())
		}, false},
		{"one of two sharers has left", func(e *env, name string) {
			e.shared, e.began = true, e.began.Add(-time.Hour)
			e.take(e.locker(), name, distlock.Shared())
			e.unlock(e.take(e.locker(), name, distlock.Shared()))
		}, true},
		{"unknown, within the TTL", func(*env, string) {}, true},
		{"unknown, after the TTL", func(e *env, _ string) { e.began = e.began.Add(-e.long) }, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			trials := 0
			failed, log := recordInMemory(t, func(e *env) {
				if trials++; trials == 1 {
					c.hold(e, e.name("x"))
					fakeStall(e)
					e.overlap(e.name("x"), "a rival got the lock")
				}
			})
			if failed != c.certain || !strings.Contains(log, "a rival got the lock") {
				t.Errorf("failed: %v, want %v\n%s", failed, c.certain, log)
			}
		})
	}
}

// A slowLocker has calls of TryLock that time out, and then one that finds a holder.
type slowLocker struct {
	distlock.Locker
	timeouts int
}

func (l *slowLocker) TryLock(context.Context, string, ...distlock.LockOption) (*distlock.Lock, error) {
	if l.timeouts--; l.timeouts >= 0 {
		return nil, context.DeadlineExceeded
	}
	return nil, distlock.ErrHeld
}

func TestSlowServerBreaksNoRule(t *testing.T) {
	if failed, log := recordInMemory(t, func(e *env) { e.refused(&slowLocker{timeouts: 20}, "x") }); failed {
		t.Error(log)
	}
}
