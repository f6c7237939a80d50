package conn

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestRequestInAQueueGetsMoreTime(t *testing.T) {
	for others, want := range map[time.Duration]time.Duration{time.Millisecond: firstTimeout, firstTimeout * 3 / 4: 2 * firstTimeout} {
		synctest.Test(t, func(t *testing.T) {
			c, start := &Conn{MinTimeout: firstTimeout}, time.Now()
			timedOut, _ := c.sendOnce(t.Context(), c.timeout(), func(ctx context.Context) error {
				c.answered(others)
				<-ctx.Done()
				return ctx.Err()
			})
			if took := time.Since(start); !timedOut || took != want {
				t.Errorf("while other replies take %v, a request has ended after %v, want a timeout after %v", others, took, want)
			}
		})
	}
}

// A caller that gives up raises the latency too. That must not delay the other requests in an election.
func TestSilenceGivesNoMoreTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, start := &Conn{MinTimeout: firstTimeout}, time.Now()
		c.latency.Store(int64(firstTimeout))
		_, _ = c.sendOnce(t.Context(), firstTimeout, func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		})
		if took := time.Since(start); took != firstTimeout {
			t.Errorf("the request has ended after %v, want %v", took, firstTimeout)
		}
	})
}

func TestTimeoutAllowsForJitter(t *testing.T) {
	c := &Conn{MinTimeout: firstTimeout}
	c.answered(4 * time.Second)
	for range 5 {
		c.answered(100 * time.Millisecond)
	}
	if got := c.timeout(); got < 700*time.Millisecond || got > time.Second {
		t.Errorf("the timeout is %v after a slow reply and five quick ones, want 0.7 to 1 s", got)
	}
	for range 20 {
		c.answered(time.Millisecond)
	}
	if got := c.timeout(); got != firstTimeout {
		t.Errorf("the timeout is still %v", got)
	}
}
