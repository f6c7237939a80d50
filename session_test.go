package distlock_test

import (
	"strconv"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/lib/memserver"
)

func TestLocksPerSession(t *testing.T) {
	where(t, shared, func(e *env) {
		e.o.LocksPerSession = 3
		l := e.locker("a")
		opened := func(want int) {
			e.Helper()
			if n := e.s.Requests(memserver.OpenSession); n != want {
				e.Fatalf("%d sessions were opened, want %d", n, want)
			}
		}
		var calls []<-chan result
		for i := range 10 {
			calls = append(calls, e.lockInBackground(bg, l, strconv.Itoa(i)))
		}
		var locks []*distlock.Lock
		for _, call := range calls {
			r := <-call
			e.is(r.err, nil)
			locks = append(locks, r.lk)
		}
		opened(4)
		e.neverLost(locks[0], 3*ttl)
		for _, lk := range locks {
			e.held(lk)
			e.unlock(lk)
			e.lock(l, lk.Name()) // there is room for it
		}
		opened(4)
		e.is(l.Close(), nil)
		if left := e.s.Leftovers(); len(left) > 0 {
			e.Errorf("left after Close: %q", left)
		}
	})
}

func TestIdleSessionsEnd(t *testing.T) {
	where(t, shared, func(e *env) {
		e.o.LocksPerSession = 1
		l := e.locker("a")
		for _, lk := range []*distlock.Lock{e.lock(l, "a"), e.lock(l, "b"), e.lock(l, "c")} {
			e.unlock(lk)
		}
		for range 8 {
			e.unlock(e.lock(l, "d"))
			time.Sleep(ttl / 4)
		}
		if n := e.s.Requests(memserver.End); n != 2 {
			e.Errorf("%d sessions have ended, want all but the one in use", n)
		}
	})
}

// The Client never learns of the first session, so Close cannot end it. It expires.
func TestSessionWithoutAReplyExpires(t *testing.T) {
	where(t, shared, func(e *env) {
		e.inject(memserver.Fault{Op: memserver.OpenSession, Kind: memserver.SlowReply, Delay: soon})
		l := e.locker("a")
		_, err := l.Lock(bg, "n", distlock.WithWait(soon/2))
		e.is(err, distlock.ErrUnavailable)
		e.unlock(e.lock(l, "n"))
		e.is(l.Close(), nil)
		time.Sleep(2 * ttl)
		if left := e.s.Leftovers(); len(left) > 0 {
			e.Errorf("left at the Store: %q", left)
		}
	})
}
