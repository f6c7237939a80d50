package task

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// counted returns work that takes this long, and returns the number of its run.
func counted(takes time.Duration) func() (int32, error) {
	var runs atomic.Int32
	return func() (int32, error) {
		n := runs.Add(1)
		time.Sleep(takes)
		return n, nil
	}
}

func pauseOfAMinute(last *Attempt[int32]) time.Time { return last.Ended.Add(time.Minute) }

func wantRun(t *testing.T, what string, a *Attempt[int32], want int32) {
	t.Helper()
	if got, _ := a.Result(); got != want {
		t.Errorf("%s gets the result of run %d, want %d", what, got, want)
	}
}

func TestCallersShareAnAttemptThatOutlastsThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Shared[int32]
		work := counted(time.Second)
		for range 200 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			if _, err := s.Join(ctx, work).Wait(ctx); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("a caller in a hurry gets %v", err)
			}
			cancel()
		}
		wantRun(t, "a patient caller", s.Join(t.Context(), work), 1)
		wantRun(t, "a later caller", s.Join(t.Context(), work), 2)
	})
}

func TestPauseBetweenAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := Shared[int32]{PauseUntil: pauseOfAMinute}
		work := counted(time.Second)
		wantRun(t, "the first Try", s.Try(work), 1)
		wantRun(t, "a Try in the pause", s.Try(work), 1)

		began := time.Now()
		joined := s.Join(t.Context(), work)
		wantRun(t, "a Try after a Join in the pause", s.Try(work), 2)
		if took, pause := time.Since(began), joined.Began.Sub(began); took != time.Minute+time.Second || pause != time.Minute {
			t.Errorf("the attempt begins after %v, and ends after %v", pause, took)
		}

		time.Sleep(time.Minute)
		wantRun(t, "a Try after the pause", s.Try(work), 3)
	})
}

func TestLastAttemptMayBeGoodEnough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Shared[int32]
		work := counted(time.Second)
		recent := func(last *Attempt[int32]) bool { return time.Since(last.Ended) < time.Minute }
		wantRun(t, "the first caller", s.JoinUnless(t.Context(), recent, work), 1)
		wantRun(t, "the next caller", s.JoinUnless(t.Context(), recent, work), 1)
		time.Sleep(time.Minute)
		wantRun(t, "a late caller", s.JoinUnless(t.Context(), recent, work), 2)
	})
}

func TestStaleAttemptIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := Shared[int32]{Stale: 2 * time.Second}
		work := counted(4 * time.Second)
		first := s.Join(t.Context(), work)
		time.Sleep(3 * time.Second)
		second := s.Join(t.Context(), work)
		wantRun(t, "the first caller", first, 1)
		wantRun(t, "a caller after the end of the stale attempt", s.Join(t.Context(), work), 2)
		wantRun(t, "the second caller", second, 2)
	})
}
