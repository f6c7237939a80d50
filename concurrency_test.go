package distlock_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/lib/memserver"
)

func TestManyGoroutinesAndNamesLeaveNoRecords(t *testing.T) {
	each(t, func(e *env) {
		const goroutines, names = 200, 50
		l := e.locker("a")
		var holders [names]atomic.Int32
		var wg sync.WaitGroup
		for i := range goroutines {
			wg.Go(func() {
				patience := ttl
				if i%3 == 0 {
					patience = time.Duration(rand.N(4)) * time.Millisecond
				}
				ctx, cancel := context.WithTimeout(bg, patience)
				defer cancel()
				n := i % names
				lk, err := l.Lock(ctx, strconv.Itoa(n))
				if err != nil {
					if patience == ttl || !errors.Is(err, context.DeadlineExceeded) {
						e.Error(err)
					}
					return
				}
				if holders[n].Add(1) != 1 {
					e.Error("two holders at once")
				}
				time.Sleep(time.Millisecond)
				holders[n].Add(-1)
				e.unlock(lk)
			})
		}
		wg.Wait()
		time.Sleep(2 * ttl) // idle subscriptions end
		e.free()
		if n := l.Records() + e.s.Subscribed(); n != 0 {
			e.Errorf("%d records are left", n)
		}
	})
}

// Readers run at the same moments of virtual time as the end of the renewal, the cancellation and Unlock.
func TestStateIsConsistentWhileRenewalIsInterrupted(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a")
		e.inject(memserver.Fault{Op: memserver.Renew, Times: -1, Kind: memserver.SlowReply, Delay: 2 * time.Millisecond})
		for round := range 9 {
			lk := e.lock(l, "n")
			token := lk.Token()
			ctx, cancel := context.WithCancel(bg)
			var wg sync.WaitGroup
			wg.Go(func() { e.isNot(lk.Renew(ctx), distlock.ErrLost) })
			time.AfterFunc(time.Duration(1+round%3)*time.Millisecond, cancel)
			for range 4 {
				wg.Go(func() {
					var last time.Time
					for range 5 {
						before, until, after := lk.Err(), lk.ValidUntil(), lk.Err()
						if before != nil && !until.IsZero() || after == nil && (until.IsZero() || until.Before(last)) || lk.Token() != token {
							e.Errorf("Err %v, then deadline %v after %v, then Err %v; token %v, want %v", before, until, last, after, lk.Token(), token)
						}
						last = until
						time.Sleep(time.Millisecond)
					}
				})
			}
			time.Sleep(time.Duration(1+round/3) * time.Millisecond)
			e.unlock(lk)
			wg.Wait()
			e.is(lk.Err(), distlock.ErrReleased)
		}
	})
}
