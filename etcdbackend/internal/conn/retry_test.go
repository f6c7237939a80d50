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
