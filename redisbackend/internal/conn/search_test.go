package conn

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestSearchBacksOffAndForgets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var looks atomic.Int32
		s := new(Conn).newSuccessorSearch()
		s.look = func(context.Context) { looks.Add(1) }
		failFor := func(d time.Duration, when string, least, most int32) {
			t.Helper()
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
				s.start(t.Context())
			}
			if n := looks.Swap(0); n < least || n > most {
				t.Errorf("%s: %d looks in %v, want %d to %d", when, n, d, least, most)
			}
		}
		failFor(time.Minute, "at first", 5, 6)
		failFor(10*time.Minute, "later", 10, 20)
		s.reset()
		failFor(6*time.Second, "after a success", 3, 3)
		time.Sleep(3 * time.Minute)
		failFor(6*time.Second, "after a quiet time", 3, 3)

		s.reset()
		s.look = func(ctx context.Context) { looks.Add(1); <-ctx.Done() }
		failFor(s.timeout, "while a look hangs", 1, 1)
	})
}

func TestFleetDoesNotSearchInStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients = 200
		var looks atomic.Int32
		for range clients {
			s := new(Conn).newSuccessorSearch()
			s.look = func(context.Context) { looks.Add(1) }
			s.start(t.Context())
			time.Sleep(s.backoff.First * 3 / 4)
			s.start(t.Context())
		}
		synctest.Wait()
		if again := looks.Load() - clients; again < clients/4 || again > clients*3/4 {
			t.Errorf("%d of %d clients look again after the mean pause, want about half", again, clients)
		}
	})
}
