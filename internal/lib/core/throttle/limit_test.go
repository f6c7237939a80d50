package throttle

import (
	"testing"
	"time"
)

const ms = time.Millisecond

// A trace feeds a limit with requests that have a timeout of 1 s. One ends every 10 ms.
type trace struct {
	*testing.T
	limit
	now time.Time
}

// newTrace begins with a server that answers in 1 ms.
func newTrace(t *testing.T) *trace {
	t.Helper()
	tr := &trace{T: t, now: time.Now()}
	tr.replies(1, 1, ms)
	tr.now = tr.now.Add(time.Second)
	return tr
}

func (tr *trace) request(load float64, delay time.Duration) Slot {
	tr.now = tr.now.Add(10 * ms)
	tr.expire(tr.now, false)
	return Slot{sent: tr.now.Add(-delay), timeout: time.Second, load: load}
}

func (tr *trace) replies(n int, load float64, delay time.Duration) {
	for range n {
		s := tr.request(load, delay)
		tr.answered(tr.now, s)
	}
}

func (tr *trace) giveUps(n int, load float64, delay time.Duration) {
	for range n {
		s := tr.request(load, delay)
		tr.unanswered(tr.now, s)
	}
}

func (tr *trace) want(size int, after string) {
	tr.Helper()
	if tr.value() != size {
		tr.Errorf("after %s, the limit is %d, want %d", after, tr.value(), size)
	}
}

func TestLimitFollowsDelay(t *testing.T) {
	tr := newTrace(t)
	tr.replies(30, 60, 600*ms)
	tr.want(50, "replies beyond the target")
	tr.replies(30, 50, 500*ms)
	tr.want(50, "replies at the target")
	tr.replies(1, 50, 400*ms)
	tr.want(50, "one faster reply")
	tr.replies(60, 50, 400*ms)
	tr.want(62, "many faster replies")
}

func TestLimitFallsOnlyWithAQueue(t *testing.T) {
	tr := newTrace(t)
	tr.replies(10, 60, 600*ms)
	tr.want(restLimit, "a short stall")
	tr.replies(20, 60, 600*ms)
	tr.want(50, "a lasting delay")
}

func TestLimitRisesInSteps(t *testing.T) {
	tr := &trace{T: t, now: time.Now()}
	tr.replies(1, 1, 250*ms)
	tr.replies(30, 60, 600*ms)
	tr.replies(2, 50, 250*ms)
	tr.want(51, "two replies at half the target")
	tr.replies(1, 50, 5*ms)
	tr.want(76, "a reply at a hundredth of the target")
	tr.replies(10, 50, 5*ms)
	tr.want(100, "many such replies")
	tr.replies(1, 200, 250*ms)
	tr.want(200, "the reply to a probe beyond the limit")
}

func TestOnlyFurtherLocksShortenTheTarget(t *testing.T) {
	for kind, size := range map[Kind]int{Retry: 15, Further: 10} {
		tr := newTrace(t)
		tr.giveUps(50, 60, 300*ms)
		s := tr.request(30, 200*ms)
		s.kind = kind
		tr.answered(tr.now, s)
		tr.replies(30, 30, 200*ms)
		tr.want(size, "replies that take 200 ms")
	}
}

func TestLimitHalvesWhenMostCallsFail(t *testing.T) {
	tr := newTrace(t)
	tr.giveUps(50, 60, 300*ms)
	tr.want(30, "all calls have given up")
	tr.replies(1, 60, 50*ms)
	tr.want(30, "the reply to an earlier request")
	tr.replies(30, 30, 200*ms)
	tr.want(15, "replies at twice the new target")

	tr = newTrace(t)
	for range 20 {
		tr.replies(3, 60, 100*ms)
		tr.giveUps(1, 60, 90*ms)
	}
	tr.want(300, "a quarter of the callers have hung up")

	tr = newTrace(t)
	tr.giveUps(25, 60, 5*ms)
	tr.want(restLimit, "all callers have hung up at once")
	tr.replies(1, 60, ms)
	tr.giveUps(50, 60, time.Second)
	tr.want(restLimit, "the timeouts of a dead shard")
}

func TestEarlyHangUpsDoNotSetTheTarget(t *testing.T) {
	tr := newTrace(t)
	tr.giveUps(50, 10, 60*ms)
	tr.replies(1, 10, 900*ms)
	tr.replies(40, 5, 150*ms)
	tr.want(10, "a pause that a caller has waited out")
}

func TestLimitHalvesInALongSilence(t *testing.T) {
	tr := &trace{T: t, now: time.Now()}
	tr.replies(1, 60, 190*ms)
	tr.giveUps(100, 60, 200*ms)
	tr.want(30, "a second of timeouts below the usual delay")
}

func TestLimitForgets(t *testing.T) {
	tr := newTrace(t)
	tr.giveUps(50, 60, 300*ms)
	tr.now = tr.now.Add(2*window + ms)
	tr.expire(tr.now, true)
	tr.want(30, "two windows in which callers were waiting")
	tr.expire(tr.now, false)
	tr.want(restLimit, "two windows")
	tr.replies(1, 1, ms)
	tr.replies(30, 60, 600*ms)
	tr.want(50, "the next overload")
}

func TestFailuresAreForgotten(t *testing.T) {
	for pause, most := range map[time.Duration]bool{window / 2: true, window: false} {
		var f failures
		now := time.Now()
		for range evidence {
			f.begin(now)
			f.end(now, First, true)
		}
		if f.begin(now.Add(pause)); f.most() != most {
			t.Errorf("%v after the last failure: most = %t", pause, !most)
		}
	}
}

func TestStandingQueue(t *testing.T) {
	tr := newTrace(t)
	for _, step := range []struct {
		what          string
		length, delay time.Duration
		stands        bool
	}{
		{"noise", 2 * interval, 20 * ms, false},
		{"a burst", interval / 2, 100 * ms, false},
		{"a lasting delay", interval, 100 * ms, true},
		{"one quick reply", 10 * ms, ms, false},
		{"a new distance", 2 * window, 600 * ms, false},
		{"a delay that endangers renewals", 3 * window, 3 * time.Second, true},
	} {
		if tr.replies(int(step.length/(10*ms)), 10, step.delay); tr.queue.stands() != step.stands {
			t.Errorf("after %s: stands = %t", step.what, !step.stands)
		}
	}
}

func TestJitterOfAFewRequestsIsNoQueue(t *testing.T) {
	tr := &trace{T: t, now: time.Now()}
	for _, delay := range []time.Duration{500 * ms, 650 * ms, 700 * ms, 620 * ms, 680 * ms} {
		tr.now = tr.now.Add(300 * ms)
		tr.replies(1, 2, delay)
	}
	tr.want(restLimit, "four slow replies in a row")
}
