package throttle

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestWhichFailuresLowerTheLimit(t *testing.T) {
	for name, test := range map[string]struct {
		gap                time.Duration
		unanswered, lowers bool
	}{
		"timeouts":             {10 * ms, true, true},
		"error replies":        {10 * ms, false, false},
		"one cancel at a time": {300 * ms, true, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var throttle Throttle
			var calls sync.WaitGroup
			throttle.limit.queue.baseline.add(time.Now(), ms)
			for range 50 {
				calls.Go(func() {
					if s, err := throttle.Enter(t.Context(), time.Second, First); err == nil {
						time.Sleep(100 * ms)
						throttle.Leave(s, errors.New(name), test.unanswered)
					}
				})
				time.Sleep(test.gap)
			}
			if calls.Wait(); (throttle.limit.value() < restLimit) != test.lowers {
				t.Errorf("after %s, the limit is %d", name, throttle.limit.value())
			}
		})
	}
}

// Only calls for a full shard are left. They get error replies, and give up during a retry.
func TestErrorRepliesAreNoOverload(t *testing.T) {
	for delay, requestsPerCall := range map[time.Duration]int{100 * ms: 2, 150 * ms: 5} {
		synctest.Test(t, func(t *testing.T) {
			var throttle Throttle
			var calls sync.WaitGroup
			throttle.limit.queue.baseline.add(time.Now(), 100*ms)
			for i := range 200 {
				calls.Go(func() {
					s, _ := throttle.Enter(t.Context(), time.Second, Retry)
					time.Sleep(delay)
					throttle.Leave(s, errors.New("full"), i%requestsPerCall == 0)
				})
				time.Sleep(10 * ms)
			}
			if calls.Wait(); throttle.limit.value() < restLimit {
				t.Errorf("with replies after %v, the limit has fallen to %d", delay, throttle.limit.value())
			}
		})
	}
}

// The server moves away, but has no queue. One caller in seven hangs up within 40 ms.
func TestHangUpsAfterARiseOfLatency(t *testing.T) {
	const farAway = 400 * ms
	for _, gap := range []time.Duration{5 * ms, 50 * ms} {
		for seed := range uint64(30) {
			synctest.Test(t, func(t *testing.T) {
				var throttle Throttle
				var calls sync.WaitGroup
				call := func(length time.Duration, err error) {
					ctx, cancel := context.WithTimeout(t.Context(), farAway)
					defer cancel()
					s, busy := throttle.Enter(ctx, time.Minute, First)
					if busy != nil {
						t.Errorf("seed %d: with a call every %v, one was held back for a whole round trip", seed, gap)
						return
					}
					time.Sleep(length)
					throttle.Leave(s, err, err != nil)
				}
				random := rand.New(rand.NewPCG(seed, 0))
				for _, delay := range []time.Duration{ms, farAway} {
					for start := time.Now(); time.Since(start) < window; time.Sleep(time.Duration(random.ExpFloat64() * float64(gap))) {
						if patience := time.Duration(random.Int64N(int64(40 * ms))); random.IntN(7) == 0 && patience < delay {
							calls.Go(func() { call(patience, errors.New("hung up")) })
						} else {
							calls.Go(func() { call(delay, nil) })
						}
					}
				}
				if calls.Wait(); !throttle.limit.halvedAt.IsZero() {
					t.Errorf("seed %d: with a call every %v, the limit was halved", seed, gap)
				}
			})
		}
	}
}

// The first request hangs on a dead shard, and would take the only Slot that is left.
func TestHangUpsBesideAHangingRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var throttle Throttle
		throttle.limit.queue.baseline.add(time.Now(), 10*ms)
		_, _ = throttle.Enter(t.Context(), time.Minute, First)
		for _, pause := range []time.Duration{window, 2 * interval} {
			time.Sleep(pause)
			s, _ := throttle.Enter(t.Context(), time.Minute, First)
			time.Sleep(5 * ms)
			throttle.Leave(s, context.Canceled, true)
		}
		if throttle.limit.value() < restLimit {
			t.Errorf("the limit has fallen to %d", throttle.limit.value())
		}
	})
}

// request makes a request that takes the time d. It gets a reply if err is nil.
func request(t *testing.T, throttle *Throttle, d time.Duration, err error) {
	s, _ := throttle.Enter(t.Context(), time.Hour, First)
	time.Sleep(d)
	throttle.Leave(s, err, err != nil)
}

func TestTimeoutAmidRepliesIsNoSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var throttle Throttle
		deadShard, _ := throttle.Enter(t.Context(), 3*time.Second, First)
		for range 100 {
			request(t, &throttle, 20*ms, nil)
			time.Sleep(10 * ms)
		}
		throttle.Leave(deadShard, context.DeadlineExceeded, true)
		if got := throttle.Silence(); got != 10*ms {
			t.Errorf("10ms after a reply, the silence is %v", got)
		}
	})
}

func TestSilenceIsForgotten(t *testing.T) {
	const outage = 5 * time.Second
	for pause, left := range map[time.Duration]time.Duration{time.Minute - ms: outage, time.Minute: 0} {
		synctest.Test(t, func(t *testing.T) {
			var throttle Throttle
			request(t, &throttle, outage, context.DeadlineExceeded)
			time.Sleep(pause)
			if got := throttle.Silence(); got != left {
				t.Errorf("after a pause of %v, the silence is %v, want %v", pause, got, left)
			}
			request(t, &throttle, 5*ms, context.Canceled)
			if got, want := throttle.Silence(), left+5*ms; got != want {
				t.Errorf("after a pause of %v and a hang-up, the silence is %v, want %v", pause, got, want)
			}
		})
	}
}
