package distlock_test

import (
	"context"
	"strconv"
	"testing"
	"time"

	"example.com/distlock/internal/lib/memserver"
)

func TestCanceledRetriesDoNotOpenTheBreaker(t *testing.T) {
	bubble(t, kinds["poll"], func(e *env) {
		l := e.locker("a")
		for i := range 50 {
			name := strconv.Itoa(i)
			e.inject(memserver.Fault{Op: memserver.Acquire, Lock: name, Kind: memserver.FailBefore})
			e.inject(memserver.Fault{Op: memserver.Acquire, Lock: name, Kind: memserver.SlowReply, Delay: 50 * time.Millisecond})
			ctx, hangUp := context.WithCancel(bg)
			time.AfterFunc(20*time.Millisecond, hangUp)
			_, err := l.Lock(ctx, name)
			e.is(err, context.Canceled)
		}
		e.inject(memserver.Fault{Op: memserver.Acquire, Kind: memserver.FailBefore, Times: 3})
		start := time.Now()
		e.unlock(e.lock(l, "n"))
		e.took(start, 0, (4+8+16)*time.Millisecond)
	})
}
