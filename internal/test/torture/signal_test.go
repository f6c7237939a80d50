package torture

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestWatchSignal(t *testing.T) {
	const ms = time.Millisecond
	for delay, want := range map[time.Duration]time.Duration{-ms: 0, 0: 0, 52 * ms: 50 * ms, time.Hour: overdueLimit} {
		synctest.Test(t, func(t *testing.T) {
			deadline := time.Now().Add(time.Second)
			ctx, cancel := context.WithDeadline(t.Context(), deadline.Add(delay))
			defer cancel()
			w := watchSignal(ctx, deadline)
			defer w.stop()
			if got := w.wait(); got != 0 || time.Until(deadline) != time.Second {
				t.Errorf("before the deadline, wait returns %v with %v left", got, time.Until(deadline))
			}
			time.Sleep(time.Second)
			if got := w.wait(); got != want {
				t.Errorf("a context that ends %v after its deadline is %v overdue, want %v", delay, got, want)
			}
		})
	}
}

func TestRunningTime(t *testing.T) {
	const starved, frozen = overdueLimit / 2, time.Minute
	for _, test := range []struct {
		name  string
		steps []time.Duration
		want  time.Duration
	}{
		{"starved", []time.Duration{starved, starved, starved}, 3 * overdueStep},
		{"frozen", []time.Duration{overdueStep, frozen}, 0},
		{"late after a freeze", []time.Duration{frozen, overdueStep, overdueStep}, 2 * overdueStep},
	} {
		synctest.Test(t, func(t *testing.T) {
			steps := test.steps
			got := runningTime(func() bool {
				if len(steps) == 0 {
					return false
				}
				time.Sleep(steps[0])
				steps = steps[1:]
				return true
			})
			if got != test.want {
				t.Errorf("%s: the process has run for %v, want %v", test.name, got, test.want)
			}
		})
	}
}
