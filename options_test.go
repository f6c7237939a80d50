package distlock_test

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/lib/memserver"
)

func TestInvalidDurations(t *testing.T) {
	each(t, func(e *env) {
		e.o.MaxTTL = time.Hour
		l := e.locker("a")
		for _, d := range []time.Duration{0, -1, math.MinInt64, 1, 10*time.Millisecond - 1, time.Hour + 1, math.MaxInt64} {
			bad := map[string][]distlock.LockOption{"TTL": {distlock.WithTTL(d)}}
			if d <= 0 || !e.o.Sessions {
				bad["FixedLease"] = []distlock.LockOption{distlock.WithFixedLease(d)}
			}
			if d <= 0 {
				bad["MaxHold"] = []distlock.LockOption{distlock.WithMaxHold(d)}
			}
			for field, opts := range bad {
				_, err := l.Lock(bg, "n", opts...)
				if e.o.OneTTL && field == "TTL" && d > 0 {
					e.is(err, distlock.ErrUnsupported)
					continue
				}
				e.is(err, distlock.ErrInvalid)
				if err == nil || !strings.Contains(err.Error(), field) {
					e.Errorf("%v: %v does not name %s", d, err, field)
				}
			}
			if _, err := distlock.New(e.driver("b"), distlock.WithTTL(d)); !errors.Is(err, distlock.ErrInvalid) {
				e.Errorf("New with a TTL of %v: %v", d, err)
			}
		}
		if n := e.s.Requests(); n != 0 {
			e.Errorf("%d requests, want 0", n)
		}
		e.unlock(e.lock(l, "n"))
	})
}

func TestTTLsAreRoundedUpToTheQuantum(t *testing.T) {
	each(t, func(e *env) {
		e.o.TTLQuantum = time.Second
		for ask, want := range map[time.Duration]time.Duration{
			ttl:                                 ttl,
			ttl + 1:                             ttl + time.Second,
			ttl + time.Second - time.Nanosecond: ttl + time.Second,
		} {
			l := e.locker("a", distlock.WithTTL(ask))
			lk := e.lock(l, "n")
			if got := e.s.Inspect("n").Remaining; got != want {
				e.Errorf("%v became %v, want %v", ask, got, want)
			}
			e.unlock(lk)
			_ = l.Close()
		}
	})
}

func TestRoundingLongestTTLDoesNotOverflow(t *testing.T) {
	where(t, ownTTL, func(e *env) {
		e.o.TTLQuantum = time.Second
		l := e.locker("a")
		_, err := l.TryLock(bg, "n", distlock.WithTTL(math.MaxInt64))
		e.is(err, distlock.ErrInvalid)
		if strings.Contains(err.Error(), "-") {
			e.Errorf("the TTL has overflowed: %v", err)
		}
	})
}

func TestDefaultTTLIs30Seconds(t *testing.T) {
	each(t, func(e *env) {
		l, err := distlock.New(e.driver("a"))
		e.is(err, nil)
		defer l.Close()
		e.lock(l, "n")
		if got := e.s.Inspect("n").Remaining; got != 30*time.Second {
			e.Errorf("TTL %v", got)
		}
	})
}

func TestTTLOfOneCallDoesNotLeakIntoTheNext(t *testing.T) {
	where(t, func(o kind) bool { return !o.OneTTL }, func(e *env) {
		l := e.locker("a")
		e.unlock(e.lock(l, "n", distlock.WithTTL(time.Hour), distlock.WithMaxHold(time.Second)))
		lk := e.lock(l, "n")
		if got := e.s.Inspect("n").Remaining; got != ttl {
			e.Errorf("TTL %v", got)
		}
		e.neverLost(lk, 2*time.Second)
	})
}

func TestInvalidOptions(t *testing.T) {
	s := memserver.NewStore()
	for field, o := range map[string]distlock.Option{
		"TTL":            distlock.WithTTL(-1),
		"SafetyMargin":   distlock.WithSafetyMargin(-1),
		"ReleaseTimeout": distlock.WithReleaseTimeout(0),
		"MaxHold":        distlock.WithMaxHold(0),
		"Logger":         distlock.WithLogger(nil),
		"Observer":       distlock.WithObserver(nil),
		"Option":         nil,
	} {
		_, err := memserver.New(s, nil, o)
		if !errors.Is(err, distlock.ErrInvalid) || !strings.Contains(err.Error(), field) {
			t.Errorf("%s: %v", field, err)
		}
	}
	if _, err := memserver.New(s, nil, distlock.WithTTL(ttl), distlock.WithSafetyMargin(ttl/3+1)); !errors.Is(err, distlock.ErrInvalid) {
		t.Errorf("safety margin of more than a third of the TTL: %v", err)
	}
	if _, err := distlock.New(nil); !errors.Is(err, distlock.ErrInvalid) {
		t.Errorf("nil driver: %v", err)
	}
	bubble(t, kind{}, func(e *env) {
		l := e.locker("a")
		for what, o := range map[string]distlock.LockOption{
			"LockOption": nil,
			"Metadata":   distlock.WithMetadata("\xff"),
			"Wait":       distlock.WithWait(0),
		} {
			_, err := l.Lock(bg, "n", o)
			if !errors.Is(err, distlock.ErrInvalid) || !strings.Contains(err.Error(), what) {
				e.Errorf("%s: %v", what, err)
			}
		}
		_, err := l.Lock(bg, "n", distlock.WithMetadata(strings.Repeat("x", 1025)))
		e.is(err, distlock.ErrInvalid)
	})
}

func TestMetadataIsStoredWithLock(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a")
		e.lock(l, "n", distlock.WithMetadata("nightly report"))
		if m := e.s.Inspect("n").Metadata; m != "nightly report" {
			e.Errorf("metadata %q", m)
		}
		e.lock(l, "m")
		if m := e.s.Inspect("m").Metadata; !strings.Contains(m, "pid=") || !strings.Contains(m, "host=") {
			e.Errorf("default metadata %q", m)
		}
	})
}

func TestSafetyMarginShortensLease(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a", distlock.WithSafetyMargin(time.Second))
		start := time.Now()
		if got := e.lock(l, "n").ValidUntil().Sub(start); got != ttl-time.Second {
			e.Errorf("valid for %v", got)
		}
		small := e.locker("b", distlock.WithSafetyMargin(1))
		if got := e.lock(small, "m").ValidUntil().Sub(start); got != ttl-margin {
			e.Errorf("valid for %v with a margin below the minimum, want %v", got, ttl-margin)
		}
	})
}

// With the largest safety margin, Lock must still succeed, and the renewals must be in time.
func TestLargestSafetyMargin(t *testing.T) {
	each(t, func(e *env) {
		l := e.locker("a", distlock.WithSafetyMargin(ttl/3))
		ctx, cancel := context.WithTimeout(bg, 20*ttl)
		defer cancel()
		lk, err := l.Lock(ctx, "n")
		if err != nil {
			e.Fatalf("Lock failed within %v, although the lock was free: %v", 20*ttl, err)
		}
		e.neverLost(lk, 3*ttl)
	})
}

// Twice a TTL of more than 146 years overflows a time.Duration. The lock must still be
// released.
func TestLongestTTL(t *testing.T) {
	where(t, ownTTL, func(e *env) {
		const forever = math.MaxInt64 / int64(time.Millisecond) * int64(time.Millisecond)
		l, rival := e.locker("a"), e.locker("rival")
		e.lock(l, "n", distlock.WithTTL(time.Duration(forever)), distlock.WithMaxHold(ttl))
		time.Sleep(2 * ttl)
		_, err := rival.TryLock(bg, "n")
		e.is(err, nil)
	})
}
