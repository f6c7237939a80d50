package throttle

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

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
