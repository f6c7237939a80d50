package pgbackend

import (
	"context"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/test/tier"
)

// leaveRows adds more expired locks than one sweep deletes.
func (s *store) leaveRows() {
	s.t.Helper()
	s.exec("INSERT INTO public.distlock_locks SELECT 'other', int4send(i), '', 1, '', now(), now() - interval '10 s' FROM generate_series(1, 1500) i")
}

func (s *store) lockRows() int { return s.exec("SELECT FROM public.distlock_locks") }

func TestSweepWithoutRelease(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	begin := func(t *testing.T) (*store, *distlock.Client, *distlock.Lock) {
		t.Parallel()
		s := newStore(t)
		s.driver() // creates the tables
		s.leaveRows()
		c := client(t, s.url())
		lk, err := c.Lock(t.Context(), "seat", distlock.WithFixedLease(time.Hour))
		must(t, err)
		return s, c, lk
	}
	t.Run("the lock stays held", func(t *testing.T) {
		s, _, _ := begin(t)
		eventually(t, "only the held lock is left", func() bool { return s.lockRows() == 1 })
	})
	t.Run("the process detaches it and ends", func(t *testing.T) {
		s, c, lk := begin(t)
		must(t, lk.Detach())
		must(t, c.Close())
		if n := s.lockRows(); n > 501 { // on a busy machine, Close may interrupt the second batch
			t.Errorf("%d rows are left after Close", n)
		}
	})
}

func TestBlockedSweepHoldsUpNoCall(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := newStore(t)
	b := s.driver()
	defer s.begin("LOCK public.distlock_marks")()
	b.nextSweep.Store(0)
	l, _ := s.take(b, "x")
	s.awaitWaiting(1, "Lock")
	must(t, l.Renew(t.Context()))
	must(t, l.Release(t.Context()))
	s.take(b, "y")
}

func TestCloseInterruptsSweep(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s, network := newStore(t), faultproxy.NewDialer()
	defer network.Close()
	b := s.driverWith(network.Dial)
	b.OnWarning(func(err error) { t.Errorf("warning: %v", err) })
	b.nextSweep.Store(0)
	s.take(b, "x")
	network.Cut()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second+grace/2) // less than the sweep would take
	defer cancel()
	must(t, b.Close(ctx))
	if b.nextSweep.Load() == 0 {
		t.Error("no sweep has begun")
	}
}
