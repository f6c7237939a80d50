package lease_test

import (
	"strconv"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/memserver"
	"example.com/distlock/internal/test/coretest"
)

func TestLocksPerSession(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		e.Kind.LocksPerSession = 3
		l := e.Locker("a")
		opened := func(want int) {
			e.Helper()
			if n := e.Store.Requests(memserver.OpenSession); n != want {
				e.Fatalf("%d sessions were opened, want %d", n, want)
			}
		}
		var calls []<-chan coretest.Result
		for i := range 10 {
			calls = append(calls, e.LockInBackground(bg, l, strconv.Itoa(i)))
		}
		var locks []*distlock.Lock
		for _, call := range calls {
			r := <-call
			e.Is(r.Err, nil)
			locks = append(locks, r.Lock)
		}
		opened(4)
		e.NeverLost(locks[0], 3*ttl)
		for _, lk := range locks {
			e.Held(lk)
			e.Unlock(lk)
			e.Lock(l, lk.Name()) // there is room for it
		}
		opened(4)
		e.Is(l.Close(), nil)
		if left := e.Store.Leftovers(); len(left) > 0 {
			e.Errorf("left after Close: %q", left)
		}
	})
}

func TestIdleSessionsEnd(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		e.Kind.LocksPerSession = 1
		l := e.Locker("a")
		for _, lk := range []*distlock.Lock{e.Lock(l, "a"), e.Lock(l, "b"), e.Lock(l, "c")} {
			e.Unlock(lk)
		}
		for range 8 {
			e.Unlock(e.Lock(l, "d"))
			time.Sleep(ttl / 4)
		}
		if n := e.Store.Requests(memserver.End); n != 2 {
			e.Errorf("%d sessions have ended, want all but the one in use", n)
		}
	})
}

// The Client never learns of the first session, so Close cannot end it. It expires.
func TestSessionWithoutAReplyExpires(t *testing.T) {
	coretest.Where(t, coretest.Shared, func(e *env) {
		e.Inject(memserver.Fault{Op: memserver.OpenSession, Kind: memserver.SlowReply, Delay: soon})
		l := e.Locker("a")
		_, err := l.Lock(bg, "n", distlock.WithWait(soon/2))
		e.Is(err, distlock.ErrUnavailable)
		e.Unlock(e.Lock(l, "n"))
		e.Is(l.Close(), nil)
		time.Sleep(2 * ttl)
		if left := e.Store.Leftovers(); len(left) > 0 {
			e.Errorf("left at the Store: %q", left)
		}
	})
}
