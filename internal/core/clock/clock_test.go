package clock

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A sleeper records how often it is woken, and checks that it is never late.
type sleeper struct {
	t *testing.T

	mu    sync.Mutex
	timer Timer
	at    time.Time
	wakes int
}

func (s *sleeper) set(c *Clock, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.at = at
	if at.IsZero() {
		c.Stop(&s.timer)
	} else {
		c.Set(&s.timer, s, at)
	}
}

func (s *sleeper) Wake() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wakes++
	if Passed(s.at) {
		if late := time.Since(s.at); late > 0 {
			s.t.Errorf("woken %v late", late)
		}
		s.at = time.Time{}
	}
}

func TestTimersFireOnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New()
		defer c.Close()
		var wg sync.WaitGroup
		for seed := range uint64(50) {
			wg.Go(func() {
				dice, s := rand.New(rand.NewPCG(seed, 1)), &sleeper{t: t}
				for range 40 {
					s.set(c, time.Now().Add(time.Duration(dice.IntN(12))*time.Second))
					if dice.IntN(4) == 0 {
						s.set(c, time.Time{})
					}
					time.Sleep(time.Duration(dice.IntN(12))*time.Second + 1)
					s.mu.Lock()
					if Passed(s.at.Add(1)) && !s.at.IsZero() {
						t.Errorf("seed %d: not woken %v after its time", seed, time.Since(s.at))
					}
					s.mu.Unlock()
				}
			})
		}
		wg.Wait()
	})
}

func TestEarlyWakesKeepTheTimer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, running, stopped := New(), &sleeper{t: t}, &sleeper{t: t}
		defer c.Close()
		after := func(what string, d time.Duration, want int) {
			t.Helper()
			synctest.Sleep(d)
			running.mu.Lock()
			defer running.mu.Unlock()
			if running.wakes != want || stopped.wakes != 0 {
				t.Errorf("after %s: %d wakes, want %d; %d of a stopped timer", what, running.wakes, want, stopped.wakes)
			}
		}
		running.set(c, time.Now().Add(time.Hour))
		stopped.set(c, time.Now().Add(time.Second))
		stopped.set(c, time.Time{})
		c.WakeAll()
		after("WakeAll", time.Minute, 1)
		c.Skew.Store(int64(time.Second))
		after("a suspend", maxSleep, 2)
		after("the next alarms", time.Minute, 2)
		after("its time", time.Hour, 3)
	})
}

type wakeFunc func()

func (f wakeFunc) Wake() { f() }

// Other work pauses for an urgent timer, even in the middle of a series.
func TestUrgentGoesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New()
		defer c.Close()
		order := make(chan byte, 8)
		work := wakeFunc(func() {
			order <- 'w'
			c.Urgent.Set(new(Timer), wakeFunc(func() { time.Sleep(time.Second); order <- 'U' }), time.Now())
		})
		for range 2 {
			c.Soon(work)
			c.Set(new(Timer), work, time.Now())
		}
		var got []byte
		for range cap(order) {
			got = append(got, <-order)
		}
		if want := "wUwUwUwU"; string(got) != want {
			t.Errorf("order %s, want %s", got, want)
		}
	})
}

func TestCatchUpDoesNotQueueBehindOtherCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New()
		defer c.Close()
		c.Urgent.turn <- struct{}{} // as by a caller that has waited, and finds nothing left to do
		time.AfterFunc(time.Second, func() { <-c.Urgent.turn })
		began := time.Now()
		c.Urgent.CatchUp()
		if took := time.Since(began); took > 0 {
			t.Errorf("CatchUp took %v although nothing was due", took)
		}
		time.Sleep(2 * time.Second)
	})
}
