package pgbackend

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/test/backendtest"
)

// poll calls Poll up to twice, since the first call may only find that the waiter must join, or is next.
func poll(ctx context.Context, l *lock) error {
	_, err := l.Poll(ctx)
	if errors.Is(err, driver.ErrHeld) {
		_, err = l.Poll(ctx)
	}
	return err
}

// line returns a holder and its waiters, whose places do not expire.
func (s *store) line(b *backend, n int) (holder *lock, waiters []*lock) {
	holder, _ = s.take(b, "x")
	for range n {
		l := newLock(b, "x")
		want(s.t, "a new waiter", poll(s.t.Context(), l), driver.ErrHeld)
		waiters = append(waiters, l)
	}
	s.expirePlaces(time.Hour)
	return holder, waiters
}

func (s *store) expirePlaces(in time.Duration) int {
	return s.exec("UPDATE public.distlock_locks SET expires = now() + $1::interval WHERE number = 0", in)
}

func TestWaitersAreServedInOrder(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	b, ctx := s.driver(), t.Context()
	holder, waiters := s.line(b, 5)
	backendtest.WantList(t, b.Locks(""), "x")
	must(t, waiters[2].Release(ctx))
	if info, err := b.Inspect(ctx, "x"); info.Waiters != 4 {
		t.Errorf("Inspect counts %d waiters, want 4: %v", info.Waiters, err)
	}
	for waiters = slices.Delete(waiters, 2, 3); len(waiters) > 0; holder, waiters = waiters[0], waiters[1:] {
		must(t, holder.Release(ctx))
		if info, err := b.Inspect(ctx, "x"); info != (driver.Info{Waiters: len(waiters)}) {
			t.Errorf("Inspect between two holders: %+v, %v; want %d waiters", info, err, len(waiters))
		}
		newcomer := newLock(b, "x")
		for _, l := range append([]*lock{newcomer}, waiters[1:]...) {
			want(t, "Poll out of turn", poll(ctx, l), driver.ErrHeld)
			_, err := l.takeTurn(ctx)
			want(t, "a waiter who believes to be first", err, driver.ErrHeld)
		}
		must(t, newcomer.Release(ctx))
		for range 2 { // the first reply may get lost
			must(t, poll(ctx, waiters[0]))
		}
	}
	if places := s.expirePlaces(0); places > 0 {
		t.Errorf("%d places are left", places)
	}
}

func TestExpiredPlace(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	b, ctx := s.driver(), t.Context()
	holder, waiters := s.line(b, 3)
	s.expirePlaces(0)
	must(t, holder.Release(ctx))
	must(t, poll(ctx, waiters[1]))
	want(t, "the third waiter", poll(ctx, waiters[2]), driver.ErrHeld)
	want(t, "the first waiter, who is back", poll(ctx, waiters[0]), driver.ErrHeld)
	must(t, waiters[1].Release(ctx))
	must(t, poll(ctx, waiters[0]))
}

func TestPlacesOfEarlierPeriods(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	b, ctx := s.driver(), t.Context()
	holder, waiters := s.line(b, 2)
	rename := func(l *lock, period string) {
		s.exec(`UPDATE public.distlock_locks SET name = E'\\xff78ff'::bytea || `+period+` || convert_to(owner, 'UTF8') WHERE owner = $1`, l.owner)
	}
	rename(waiters[0], "int8send("+periodSQL+" + 1000)") // the clock has stepped back; the previous period could end during the test
	s.expirePlaces(0)
	want(t, "the first waiter, who moves", poll(ctx, waiters[0]), driver.ErrHeld)
	if places := s.expirePlaces(time.Hour); places != 2 {
		t.Errorf("two waiters have %d places", places)
	}
	must(t, holder.Release(ctx))
	want(t, "behind a place that has moved", poll(ctx, waiters[1]), driver.ErrHeld)
	rename(waiters[0], "''")
	want(t, "behind a place without a period", poll(ctx, waiters[1]), driver.ErrHeld)
	rename(waiters[0], "int8send("+periodSQL+" - 2)")
	want(t, "behind a place that is too old to be read", poll(ctx, waiters[1]), nil)
}

// A distantConn delays each request while distant is set.
type distantConn struct {
	net.Conn
	distant *atomic.Bool
}

const distance = 50 * time.Millisecond

func (c distantConn) Write(p []byte) (int, error) {
	if c.distant.Load() {
		time.Sleep(distance)
	}
	return c.Conn.Write(p)
}

func TestDistanceAddsNoPause(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	var distant atomic.Bool
	b := s.driverWith(func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return distantConn{conn, &distant}, err
	})
	s.take(b, "x")
	distant.Store(true)
	err := newLock(b, "x").stand(t.Context())
	if held, ok := errors.AsType[*driver.HeldError](err); !ok || held.Remaining > distance {
		t.Errorf("the first waiter has got %#v, want a short pause", err)
	}
}

func TestPollWithAFreshPlaceWritesNothing(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	_, waiters := s.line(s.driver(), 1)
	defer s.begin("SELECT FROM public.distlock_locks, public.distlock_buckets FOR UPDATE")() // a write would wait
	want(t, "Poll", poll(t.Context(), waiters[0]), driver.ErrHeld)
}

func TestRemovedOwnerLeavesTheQueue(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	b := s.driver()
	l, number := s.take(b, "x")
	l.mayArrive = true // the reply was lost
	must(t, b.Remove(t.Context(), "x", number))
	want(t, "Poll", poll(t.Context(), l), driver.ErrNotHeld)
}

func TestPace(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		now  standing
		want time.Duration
	}{
		"alone":         {now: standing{1, false}, want: 16 * ms},
		"first of many": {now: standing{1, true}, want: 2 * ms},
		"far behind":    {now: standing{7, true}, want: 128 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			var p pace
			p.next(standing{Turns: c.now.Turns + 2})
			time.Sleep(2 * 64 * ms)
			if got := p.next(c.now); got != c.want {
				t.Errorf("%s, with turns of 64 ms: a pause of %v, want %v", name, got, c.want)
			}
		})
	}
}

func TestPollLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var limit pollLimit
		pauses := make([]time.Duration, 1000)
		for i := range pauses {
			pauses[i] = limit.reserve()
		}
		time.Sleep(time.Second / 4)
		if later := limit.reserve(); pauses[0] != 0 || pauses[50] != time.Second/10 || later != 0 {
			t.Errorf("the first waiter pauses for %v, the 51st for %v, and one after the crowd for %v", pauses[0], pauses[50], later)
		}
	})
}
