package repeat_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/test/coretest"
)

func TestRepeatWithSkewedClocks(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		f.start("behind", 0)
		f.until(1.5, "new 0", "done 1")
		ahead := f.start("ahead", 10*time.Minute)
		f.until(1.9, append(series("skip", 2, 10), "done 11")...)
		ahead.stop()
		f.until(12.5, append(series("done", 2, 10), "done 12")...)
	})
}

// One replica's clock is ahead for three periods. Each period is done once, by that replica or in its time.
func TestClockThatIsAheadForAWhile(t *testing.T) {
	for _, ahead := range []int{2, 9, 60, 130, 400} {
		for _, others := range []int{0, 2} {
			coretest.Bubble(t, kind{}, func(e *env) {
				f := newFleet(e, nil)
				wrong := f.start("wrong", 0)
				for i := range others {
					f.start(fmt.Sprint(i), 0)
				}
				f.until(1.5, "new 0", "done 1")
				wrong.skew.Store(int64(ahead) * int64(time.Minute))
				journal := f.journalUntil(4.3)
				wrong.skew.Store(0)
				journal = append(journal, f.journalUntil(float64(ahead)+6.5)...)

				for minute := 2; minute <= ahead+6; minute++ {
					runs := strings.Count(strings.Join(journal, ",")+",", fmt.Sprintf("done %d,", minute))
					nobodyThere := others == 0 && minute < 4 && slices.Contains(journal, fmt.Sprint("skip ", minute))
					if runs > 1 || runs == 0 && !nobodyThere {
						e.Errorf("%d minutes ahead, %d other replicas: period %d is done %d times", ahead, others, minute, runs)
					}
				}
			})
		}
	}
}

// A period that was skipped too early has its attempts like any other, and is reported when they have failed.
func TestFailuresOfAPeriodThatWasSkippedTooEarly(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, func(_ context.Context, minute int) error {
			if minute == 2 {
				return errBadRow
			}
			return nil
		})
		f.start("right", 0, distlock.WithMaxAttempts(2))
		f.until(1.5, "new 0", "done 1")
		f.start("ahead", 3*time.Minute).stop()
		f.until(2.5, "skip 2", "skip 3", "done 4", "fail 2", "fail 2", "give up 2", "skip 2")
		f.start("late", 0, distlock.WithMaxAttempts(2))
		f.until(5.5, "done 3", "done 5")
	})
}

func TestClockThatIsBehindGetsNoFurtherAttempts(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f, once := newFleet(e, func(context.Context, int) error { return errBadRow }), distlock.WithMaxAttempts(1)
		f.start("right", 0, once)
		f.journalUntil(4.5)
		f.start("behind", -3*time.Minute, once)
		f.until(5.5, "fail 5", "give up 5", "skip 5")
	})
}

// The periods are so short that 100 of them are less than the skew.
func TestRepeatMarksOutlastTheSkew(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		f.schedule = distlock.Every(time.Second)
		ahead := f.start("ahead", 10*time.Minute)
		f.journalUntil(0.1)
		ahead.stop()
		f.journalUntil(10.05)
		f.start("behind", 0)
		f.until(10.1)
	})
}

func TestRepeatWhenTheClockIsSetBack(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		a := f.start("a", 24*time.Hour)
		f.until(1.5, "new 1440", "done 1441")
		a.skew.Add(int64(-5 * time.Minute))
		f.until(2.5, "new 1436", "done 1437") // before the job's first mark
		a.skew.Store(0)
		f.until(4.5, "new 2", "done 3", "done 4")
		a.skew.Store(int64(-2 * time.Minute))
		f.until(7.5, "done 5")
	})
}

// A machine may start with a clock that shows 1970.
func TestClockThatIsFarBehindProlongsNoMarks(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		f.start("right", 0)
		f.until(1.5, "new 0", "done 1")
		f.start("behind", -30*365*24*time.Hour).stop()
		if mark := marksOf(e, firstPeriod)[0]; time.Until(mark.Expires) > 2*time.Hour {
			e.Errorf("%s lasts until %v", mark.Name, mark.Expires)
		}
	})
}
