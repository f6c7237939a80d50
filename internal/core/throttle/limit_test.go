package throttle

import (
	"testing"
	"time"
)

const ms = time.Millisecond

// A run gives a limit the ends of requests, 10 ms apart.
type run struct {
	limit
	now time.Time
}

func newRun() *run {
	r := &run{now: time.Now()}
	r.expire(r.now)
	return r
}

func (r *run) end(s Slot, took time.Duration) (time.Time, Slot) {
	r.now = r.now.Add(10 * ms)
	s.sent, s.budget = r.now.Add(-took), 3*time.Second
	return r.now, s
}

func (r *run) reply(s Slot, took time.Duration) { r.answered(r.end(s, took)) }
func (r *run) miss(s Slot, took time.Duration)  { r.missed(r.end(s, took)) }

// fail lets all requests at this load miss for two seconds.
func (r *run) fail(load float64) {
	for range 200 {
		r.miss(Slot{load: load}, 5*ms)
	}
}

func TestWhichMissesCut(t *testing.T) {
	for name, test := range map[string]struct {
		requests int
		step     func(r *run, i int)
		cuts     bool
	}{
		"an outage":      {50, func(r *run, _ int) { r.miss(Slot{}, time.Second) }, true},
		"a short stall":  {50, func(r *run, _ int) { r.miss(Slot{}, 200*ms) }, false},
		"a few timeouts": {evidence - 1, func(r *run, _ int) { r.miss(Slot{}, 5*time.Second) }, false},
		"rare hang-ups":  {500, func(r *run, _ int) { r.miss(Slot{}, ms) }, false},
		"a slow link":    {500, func(r *run, _ int) { r.reply(Slot{load: 20}, 4*time.Second) }, false},
		"a long queue":   {50, func(r *run, _ int) { r.reply(Slot{load: batchLimit}, 4*time.Second) }, true},
		"retries":        {500, func(r *run, _ int) { r.miss(Slot{kind: Retry}, time.Second) }, false},
		"delayed calls":  {500, func(r *run, _ int) { r.miss(Slot{waited: 500 * ms}, 500*ms) }, false},
		"two of three hang up": {500, func(r *run, i int) {
			if r.miss(Slot{}, 20*ms); i%2 == 0 {
				r.reply(Slot{}, 100*ms)
			}
		}, false},
		"most go to a dead shard": {500, func(r *run, i int) {
			if r.miss(Slot{}, time.Second); i%20 == 0 {
				r.reply(Slot{}, ms)
			}
		}, false},
		"each DoAll gets only some of its locks": {500, func(r *run, _ int) {
			r.reply(Slot{}, 400*ms)
			r.reply(Slot{kind: Further}, 400*ms)
			r.miss(Slot{kind: Further}, 200*ms)
		}, true},
		"the same, with replies in batches": {500, func(r *run, i int) {
			if i%40 < 20 {
				r.reply(Slot{}, 400*ms)
			} else {
				r.miss(Slot{kind: Further}, 200*ms)
			}
		}, true},
	} {
		r := newRun()
		for i := range test.requests {
			test.step(r, i)
		}
		if cut := !r.cutAt.IsZero(); cut != test.cuts {
			t.Errorf("%s: the limit was cut: %t", name, cut)
		}
	}
}

func TestWindowGrows(t *testing.T) {
	r := newRun()
	for cut, want := range []int{65, 12} { // the load in an outage may be below the later need
		if r.fail(40); r.value() != 1 {
			t.Errorf("after cut %d, the limit is %d", cut+1, r.value())
		}
		for range 33 {
			r.reply(Slot{load: 1}, ms)
		}
		if r.value() != want {
			t.Errorf("33 replies after cut %d, the limit is %d, want %d", cut+1, r.value(), want)
		}
	}
}

// The cut can come just after the first reply.
func TestEndOfPauseIsNoOverload(t *testing.T) {
	r := newRun()
	for range maxStall / (10 * ms) {
		r.miss(Slot{}, 5*ms)
	}
	r.reply(Slot{}, 5*ms)
	if r.miss(Slot{}, 12*ms); r.value() != 1 || r.overloaded {
		t.Errorf("the limit is %d, and the server is overloaded: %t", r.value(), r.overloaded)
	}
}

func TestWastedRepliesAreAnOverload(t *testing.T) {
	r := newRun()
	for range evidence {
		r.reply(Slot{}, 5*ms)
		r.miss(Slot{kind: Further}, 5*ms)
	}
	if r.fail(100); !r.overloaded {
		t.Error("the cut was taken for an outage")
	}
}

func TestCeiling(t *testing.T) {
	r := newRun()
	for _, step := range []struct {
		load float64
		took time.Duration
		want int
	}{{1, 900 * ms, restLimit}, {1, 2 * time.Second, batchLimit}, {100, 1500 * ms, 200}, {1000, ms, 1125}} {
		if r.reply(Slot{load: step.load}, step.took); r.value() != step.want {
			t.Errorf("after a reply in %v at a load of %v, the limit is %d, want %d", step.took, step.load, r.value(), step.want)
		}
	}
	for range batchLimit {
		r.miss(Slot{}, 10*ms)
	}
	if r.value() != batchLimit {
		t.Errorf("after many misses, the limit is %d", r.value())
	}
}

func TestLimitForgets(t *testing.T) {
	r := newRun()
	r.fail(100)
	if r.expire(r.now.Add(memory + ms)); r.value() != restLimit {
		t.Errorf("the limit is still %d", r.value())
	}
}
