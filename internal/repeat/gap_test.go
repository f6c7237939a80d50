package repeat_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/memserver"
	"example.com/distlock/internal/test/coretest"
)

// hourlySkips returns the journal of an hourly job that has skipped the hours from first to last.
func hourlySkips(first, last int) (entries []string) {
	if oldest := last - 98; first < oldest {
		before := coretest.Midnight.Add(time.Duration(oldest) * time.Hour).Format(time.RFC3339)
		entries = append(entries, fmt.Sprintf("skip %d: all later periods before %s were skipped too", first*hour, before))
		first = oldest
	}
	for h := first; h <= last; h++ {
		entries = append(entries, fmt.Sprint("skip ", h*hour))
	}
	return entries
}

// An hourly job has had no replica since its first run. Then come replicas that each live for 5 s, 10 ms from the server.
func TestPresentPeriodRunsSoonAfterAGap(t *testing.T) {
	for _, back := range []int{2, 3, 6, 7, 50, 100, 101, 102, 5 * 24} {
		t.Run(fmt.Sprint("hour ", back), func(t *testing.T) {
			coretest.Bubble(t, kind{}, func(e *env) {
				e.Store = memserver.NewStore(memserver.Speed(10*time.Millisecond, 0))
				var ran time.Time
				f := newFleet(e, func(context.Context, int) error { ran = time.Now(); return nil })
				f.deploy(from(0, every{hour, 0}), from(hour))
				f.until(float64(back * hour))
				began, requests := time.Now(), e.Store.Requests()
				for range 3 {
					r := f.start("short-lived", 0)
					time.Sleep(5 * time.Second)
					r.stop()
				}
				f.until(float64(back*hour+1), append(hourlySkips(2, back-1), fmt.Sprint("done ", back*hour))...)
				if ran.Before(began) {
					e.Fatal("the job has not run")
				}
				e.Logf("the run began after %v; three replicas have sent %d requests", ran.Sub(began), e.Store.Requests()-requests)
				if limit := 600 * time.Millisecond; ran.Sub(began) > limit {
					e.Errorf("want a run within %v", limit)
				}
			})
		})
	}
}

// The replicas have started at different times of an outage, and come back one after the other.
func TestLongGapIsReportedOnce(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		f.start("a", 0)
		f.until(1.5, "new 0", "done 1")
		healA, healB := e.Store.Partition("a"), e.Store.Partition("b")
		f.until(10.5)
		f.start("b", 0)
		f.until(30.1)
		healA()
		f.until(31.1, append(series("skip", 2, 29), "done 30", "done 31")...)
		healB()
		f.until(32.5, "done 32")
	})
}

// The ends of the series on record are times of both schedules. Those in between are not.
func TestSeriesOfAnotherScheduleHidesNoSkip(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		f.schedule = every{2, 0}
		f.start("even", 0)
		f.journalUntil(2.5)
		healEven, healAll := e.Store.Partition("even"), e.Store.Partition("all")
		f.until(10.5)
		f.schedule = every{1, 0}
		f.start("all", 0)
		f.until(30.1)
		healEven()
		f.journalUntil(30.5)
		healAll()
		if got := f.journalUntil(30.99); !slices.Contains(got, "skip 11") {
			e.Errorf("got %q", got)
		}
	})
}

// A clock that is ahead finds the period that is being tried in the middle of a long series. Its skip is final.
func TestTriedPeriodInALongSeries(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, takes(time.Hour, 10))
		healAway := e.Store.Partition("away")
		away := f.start("away", 0)
		f.until(9.5)
		a := f.start("a", 0)
		f.until(10.1, "new 9")
		a.stop()
		f.until(10.2, "fail 10")
		away.skew.Store(int64(10 * time.Minute))
		healAway()
		f.until(10.6, slices.Concat([]string{"new 0"}, series("skip", 1, 19), []string{"done 20"})...)
		f.start("right", 0)
		away.stop()
		f.until(11.5, "done 11")
	})
}

// The schedule has changed during the gap, and each replica lives for 5 s.
func TestNewScheduleBeginsAfterAGap(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		e.Store = memserver.NewStore(memserver.Speed(10*time.Millisecond, 0))
		f := newFleet(e, nil)
		f.deploy(from(0, every{hour, 0}), from(hour))
		f.schedule = every{10, 5}
		visit := func(minute float64, want ...string) {
			f.until(minute)
			r := f.start("short-lived", 0)
			time.Sleep(5 * time.Second)
			r.stop()
			f.until(minute+1, want...)
		}
		visit(5*day+5, "change 7205", "skip 120")
		visit(5*day+15, "done 7215")
	})
}

// The record has missed the last 40 runs before a gap, as after a failover.
func TestGapAfterAnOutdatedRecord(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		f.deploy(from(0, every{1, 0}), from(1))
		unrecorded := e.Locker("unrecorded")
		for minute := 2; minute <= 41; minute++ {
			name := "job/" + coretest.Midnight.Add(time.Duration(minute)*time.Minute).Format(time.RFC3339)
			_, err := distlock.Once(bg, unrecorded, name, 2*time.Hour, func(context.Context, *distlock.Lock) error { return nil })
			e.Is(err, nil)
		}
		f.until(90.5)
		f.start("late", 0)
		f.until(90.9, append(series("skip", 42, 89), "done 90")...)
	})
}
