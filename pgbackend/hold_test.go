package pgbackend

import (
	"testing"
	"time"

	"example.com/distlock/driver"
)

func TestLateRequestsKeepAnExtension(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	l, number := s.take(s.driver(), "x")
	must(t, l.b.Extend(t.Context(), "x", number, time.Hour))
	for name, late := range map[string]func() error{
		"Acquire": func() error { return acquire(t.Context(), l) },
		"Renew":   func() error { return l.Renew(t.Context()) },
	} {
		must(t, late())
		if info, err := l.b.Inspect(t.Context(), "x"); time.Until(info.Expires) < 50*time.Minute {
			t.Errorf("after a late %s: %+v, %v", name, info, err)
		}
	}
}

// The row seems to have expired while another extension waits for its commit.
func TestExtendWaitsForAnother(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	l, number := s.take(s.driver(), "x")
	s.exec("UPDATE public.distlock_locks SET expires = now()")
	want(t, "Extend of an expired hold", l.b.Extend(t.Context(), "x", number, time.Hour), driver.ErrNotHeld)
	commit := s.begin("UPDATE public.distlock_locks SET expires = now() + interval '1 minute'")
	extended := start(func() error { return l.b.Extend(t.Context(), "x", number, time.Hour) })
	s.awaitWaiting(1, "Lock")
	commit()
	must(t, <-extended)
}
