package repeat_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/test/coretest"
	"example.com/distlock/internal/test/expect"
)

const hour, day = 60, 24 * 60 // in minutes

// every is a schedule whose times are the multiples of length, plus offset. Both are minutes.
type every struct{ length, offset int }

func (s every) Next(t time.Time) time.Time {
	return coretest.Midnight.Add(time.Duration(s.after(int((t.Truncate(time.Minute).Unix()-coretest.Midnight.Unix())/60))) * time.Minute)
}

func (s every) after(minute int) int {
	return minute + s.length - ((minute-s.offset)%s.length+s.length)%s.length
}

// A stage says which schedules have a replica from a minute on. New replicas start just before the old ones stop.
type stage struct {
	from      int
	schedules []every
}

// deploy goes through the stages, and returns the journal.
func (f *fleet) deploy(stages ...stage) (journal []string) {
	running := map[every]*replica{}
	for _, st := range stages {
		journal = append(journal, f.journalUntil(float64(st.from)+0.5)...)
		for _, s := range st.schedules {
			if f.schedule = s; running[s] == nil {
				running[s] = f.start(fmt.Sprint(s), 0)
			}
		}
		for s, r := range running {
			if !slices.Contains(st.schedules, s) {
				r.stop()
				delete(running, s)
			}
		}
	}
	return journal
}

func from(minute int, schedules ...every) stage { return stage{minute, schedules} }

func TestChangedSchedule(t *testing.T) {
	// A "day" has 100 minutes here, so that 130 is the second day's run of the schedule at30.
	at30, at40, at50, often := every{100, 30}, every{100, 40}, every{100, 50}, every{10, 0}
	for name, test := range map[string]struct {
		stages []stage
		want   string
	}{
		"more often":                     {[]stage{from(0, at30), from(75, often), from(95)}, "done 30, change 70, done 80, done 90"},
		"less often":                     {[]stage{from(25, often), from(45, at30), from(135)}, "done 30, done 40, done 130"},
		"a little later":                 {[]stage{from(0, at30), from(75, at50), from(155)}, "done 30, change 50, done 150"},
		"earlier, between the two times": {[]stage{from(0, at40), from(135, at30), from(235)}, "done 40, change 130, skip 140, done 230"},
		"the same with a restart":        {[]stage{from(0, at40), from(135, at30), from(136), from(190, at30), from(195)}, "done 40, change 130, skip 140"},
		"the same beside an old replica": {[]stage{from(0, at40), from(135, at40, at30), from(141, at30), from(235)}, "done 40, change 130, done 140, done 230"},
		"the same with a quick rollback": {[]stage{from(0, at40), from(135, at30), from(142, at40), from(235)}, "done 40, change 130, done 140"},
		"rollback after the day's run":   {[]stage{from(0, at30), from(75, at50), from(160, at30), from(235)}, "done 30, change 50, done 150, change 130, done 230"},
		"rollback to more often":         {[]stage{from(25, often), from(35, at30), from(75, often), from(85)}, "done 30, change 70, done 80"},
		"side by side":                   {[]stage{from(0, at30), from(15, at30, every{15, 0}), from(50)}, "change 15, done 30, done 45"},
		"after an abandoned canary":      {[]stage{from(0, at30), from(35, at30, often), from(37, at30), from(75, often), from(85)}, "done 30, change 70, done 80"},
		"both have the missed time":      {[]stage{from(0, at30), from(125), from(135, often), from(145)}, "done 30, change 120, done 130, done 140"},
		"after a time without replicas":  {[]stage{from(25, often), from(45), from(125, at30), from(135)}, "done 30, done 40, skip 50, done 130"},
		"the other has skipped the time": {[]stage{from(15, often), from(25), from(45, often), from(46, at30), from(135)}, "done 20, skip 30, done 40, done 130"},
		"a common mark expires":          {[]stage{from(0, every{300, 30}), from(329, every{1, 0}), from(330, every{300, 30}), from(500), from(501, every{300, 30}), from(502)}, "done 30, change 329, done 330"},
		"the only mark expires":          {[]stage{from(29, every{1, 0}), from(30, every{300, 30}), from(40), from(335, every{300, 30}), from(336)}, "done 30, done 330"},
		"no change, but a late start":    {[]stage{from(0, at30), from(35), from(290, at30), from(295)}, "done 30, skip 130, done 230"},
	} {
		t.Run(name, func(t *testing.T) {
			coretest.Bubble(t, kind{}, func(e *env) {
				if got := strings.Join(newFleet(e, nil).deploy(test.stages...)[1:], ", "); got != test.want {
					e.Errorf("after the warning of a new job:\n got %s\nwant %s", got, test.want)
				}
			})
		})
	}
}

func TestRunThatAChangeInterruptsIsReported(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		got := newFleet(e, takes(time.Hour, 30)).deploy(from(0, every{100, 30}), from(31, every{100, 20}), from(47))
		if want := []string{"new -70", "fail 30", "change 20", "skip 30"}; !slices.Equal(got, want) {
			e.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestRetryDoesNotMakeUpForADroppedRun(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		at30, at45 := every{100, 30}, every{100, 45}
		got := newFleet(e, func(context.Context, int) error { return errBadRow }).deploy(from(0, at45), from(131, at45, at30), from(140, at30), from(170))
		if !slices.Contains(got, "skip 45") || !slices.Contains(got, "skip 145") {
			e.Errorf("got %q", slices.Compact(got))
		}
	})
}

// Both schedules have the period from 10 to 12, as weekdays and all days both have Monday.
func TestChangeDuringACommonPeriod(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, takes(time.Minute, 10))
		f.schedule = coretest.At(4, 10, 12)
		old := f.start("old", 0)
		f.until(10.5, "done 4")
		old.stop()
		f.schedule = every{2, 0}
		f.start("new", 0)
		f.until(11.9, "fail 10", "change 8", "done 10")
	})
}

// A replica with a new schedule has taken over. Its writes to the record are lost, but the mark of its period is not.
func TestOutdatedRecordProvesNothing(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, nil)
		f.deploy(from(0, every{100, 30}), from(35), from(50))
		e.Once(e.Locker("unrecorded"), "job/2000-01-01T00:50:00Z", true, func(context.Context, *distlock.Lock) error { return nil })
		f.until(52.5)
		f.schedule = every{1, 0}
		f.start("late", 0)
		f.until(52.9, "skip 51", "done 52")
	})
}

// The record has missed that the period of its last attempt was done, so long ago that the mark is gone.
func TestOutdatedAttemptIsNotSkipped(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, takes(time.Hour, 1))
		f.deploy(from(0, every{1, 0}), from(1), from(200))
		e.Once(e.Locker("unrecorded"), "job/2000-01-01T03:20:00Z", true, func(context.Context, *distlock.Lock) error { return nil })
		f.start("late", 0)
		f.until(201, "done 201")
	})
}

func TestEarlierPeriodDoesNotEndALaterOne(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		f := newFleet(e, func(_ context.Context, minute int) error {
			if minute == 5 && time.Since(coretest.Midnight) < 7*time.Minute {
				return errBadRow
			}
			return nil
		})
		f.schedule = coretest.At(5, 99)
		f.start("a", 0)
		f.schedule = coretest.At(3, 99)
		f.start("behind", -3*time.Minute)
		if got := f.journalUntil(15); !slices.Contains(got, "done 3") || !slices.Contains(got, "done 5") {
			e.Errorf("got %q, want both periods done", got)
		}
	})
}

var deploySeeds = flag.Uint64("deploys", uint64(expect.Rounds(6)), "the number of seeds of TestRandomDeploys and TestRollingDeploys")

// A story is a random series of deploys, rollbacks, canaries and downtimes, and what the rules say about it.
type story struct {
	stages  []stage
	due     map[int]bool // the times of a schedule while the job had it
	planned map[int]bool // the next times of schedules when another arrived or remained
	windows [][2]int     // each must have a run or a report, or a change has cost a run silently
}

func newStory(dice *rand.Rand) story {
	s, now := story{due: map[int]bool{}, planned: map[int]bool{}}, 0
	random := func() every { return every{[]int{10, 20, 60, 120}[dice.IntN(4)], 5 * dice.IntN(24)} }
	lastUsed := map[every]int{}
	pass := func(minutes int, up bool, schedules ...every) {
		if s.stages = append(s.stages, from(now)); up {
			s.stages[len(s.stages)-1].schedules = schedules
		}
		for _, schedule := range schedules {
			lastUsed[schedule] = now + minutes
			for due := schedule.after(now); due <= now+minutes; due += schedule.length {
				s.due[due] = true
			}
		}
		now += minutes
	}
	present, previous := random(), random()
	pass(30, true, present)
	for range 8 {
		calm, next := 6+dice.IntN(120), []every{random(), previous}[dice.IntN(2)]
		switch dice.IntN(5) {
		case 0:
			pass(1+dice.IntN(150), false, present)
		case 1: // a canary that is abandoned
			pass(1+dice.IntN(30), true, present, next)
		default:
			planned := present.after(now)
			s.planned[planned] = true
			left, known := lastUsed[next]
			quickRollback := known && next.after(left) > now
			if end := planned + next.length/2; end <= now+calm && !quickRollback {
				s.windows = append(s.windows, [2]int{next.after(now) - next.length, end})
			}
			if dice.IntN(2) == 0 {
				pass(1+dice.IntN(30), true, present, next)
			}
			present, previous = next, present
		}
		pass(calm, true, present)
	}
	s.stages = append(s.stages, from(now+2*hour+20)) // by then, each of these periods has ended
	return s
}

func TestRandomDeploys(t *testing.T) {
	for seed := range *deploySeeds {
		coretest.Bubble(t, kind{}, func(e *env) {
			dice := rand.New(rand.NewPCG(seed, 0))
			s, calls := newStory(dice), map[int]int{}
			f := newFleet(e, func(_ context.Context, minute int) error {
				switch calls[minute]++; {
				case minute%7 == 0 && calls[minute] < 4:
					return errCrash
				case minute%11 == 0:
					return errBadRow
				}
				return nil
			})
			journal := slices.Compact(f.deploy(s.stages...))
			if s.check(e, journal); e.Failed() {
				e.Fatalf("seed %d: the stages %v have the journal %q", seed, s.stages, journal)
			}
		})
	}
}

func (s story) check(e *env, journal []string) {
	last := s.stages[len(s.stages)-2]
	var settled []int
	for _, entry := range journal[1:] {
		var what string
		var minute int
		_, _ = fmt.Sscan(entry, &what, &minute)
		due := s.due[minute] || minute > last.from && last.schedules[0].after(minute-1) == minute
		switch {
		case what == "change" && s.due[minute], what == "new":
			e.Errorf("%s: the run is deferred without a reason", entry)
		case what == "change":
		case !due && !s.planned[minute]:
			e.Errorf("%s: that time was never due", entry)
		case slices.Contains(settled, minute):
			e.Errorf("%s: that period is settled", entry)
		case what == "done", what == "skip":
			settled = append(settled, minute)
		}
	}
	for due := range s.due {
		s.windows = append(s.windows, [2]int{due, due})
	}
	for _, w := range s.windows {
		if !slices.ContainsFunc(settled, func(minute int) bool { return w[0] <= minute && minute <= w[1] }) {
			e.Errorf("neither a run nor a report from minute %d to %d", w[0], w[1])
		}
	}
}
