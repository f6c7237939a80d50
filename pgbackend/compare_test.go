package pgbackend

import (
	"context"
	"errors"
	"math"
	"net"
	"strings"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// driverFor returns a driver that has passed its check.
func driverFor(t testing.TB, url string) *backend {
	t.Helper()
	return dialingDriver(t, url, new(net.Dialer).DialContext)
}

func dialingDriver(t testing.TB, url string, dial func(context.Context, string, string) (net.Conn, error)) *backend {
	t.Helper()
	b, err := fromURL(driver.Config{URL: url, Dial: dial})
	must(t, err)
	t.Cleanup(func() { must(t, b.Close(context.Background())) })
	must(t, b.Check(t.Context()))
	return b
}

// dateAnswers makes it look as if the driver had asked its other hosts at this time.
func dateAnswers(b *backend, sent time.Time) {
	for _, s := range b.db.others() {
		<-s.questions.Join(context.Background(), func() (struct{}, error) { return struct{}{}, nil }).Done() // a running one
		s.mu.Lock()
		s.last.sent = sent
		s.mu.Unlock()
	}
}

// inTime returns the error of a request that another host's answer must prevent. The driver waits only compareTimeout
// for that answer, so inTime repeats a trial that has succeeded after a longer time.
func inTime(trial func() error) error {
	for range 5 {
		began := time.Now()
		if err := trial(); err != nil || time.Since(began) < compareTimeout {
			return err
		}
	}
	return nil
}

// ageSilence makes it look as if the driver had lost the newest primary earlier by d.
func ageSilence(b *backend, d time.Duration) {
	t := &b.db.timelines
	t.mu.Lock()
	defer t.mu.Unlock()
	t.used, t.missed = t.used.Add(-d), t.missed.Add(-d)
}

func TestFormerPrimary(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	old := newStore(t, testbed.Own())
	must(t, cycle(ctx, client(t, old.url())))
	s := old.standby()
	newer := s.server.Proxy(t)
	both := old.via(old.server.Addr(), newer.Addr()) + patientLogins
	pooled := old.via(testbed.PgBouncer(t, old.server).Addr(), newer.Addr()) + patientLogins
	busy := driverFor(t, both)
	tryLock := func(name string) error {
		_, err := client(t, both).TryLock(ctx, name)
		return err
	}
	// unaware returns a driver that has used the former primary, and has not heard of the promotion.
	unaware := func(url, holds string) *backend {
		newer.Refuse()
		defer newer.Heal()
		b := driverFor(t, url)
		old.take(b, holds)
		dateAnswers(b, time.Now())
		return b
	}

	s.server.Link().Cut()
	renewed, _ := old.take(busy, "renewed")
	wantPause := pauseCheck(t)
	promote(t, s.server)
	wantPause("a new Client", inTime(func() error { return tryLock(newName()) }), 50*time.Second)

	for name, url := range map[string]string{"an idle Client": both, "an idle Client behind a pooler": pooled} {
		wantPause(name, inTime(func() error {
			b := unaware(url, newName())
			b.db.hosts[1].scout.last.silent = url == both // too long ago to count
			dateAnswers(b, time.Now().Add(-21*time.Second))
			newer.Delay(20 * time.Millisecond) // or its answer could come first by chance
			defer newer.Heal()
			return acquire(ctx, newLock(b, newName()))
		}), 50*time.Second)
	}

	dateAnswers(busy, time.Now().Add(-5*time.Second))
	eventually(t, "a busy Client renews on the newer primary", func() bool { return errors.Is(renewed.Renew(ctx), driver.ErrNotHeld) })

	want(t, "the grant of an expired lock", inTime(func() error {
		name := newName()
		taker := unaware(both, name)
		old.exec("UPDATE public.distlock_locks SET expires = clock_timestamp() WHERE name = $1", []byte(name))
		taker.sweepIfDue(ctx)
		return acquire(ctx, newLock(taker, name))
	}), errFormerPrimary)

	s.ageRecord(time.Hour)
	held, _ := s.take(s.driver(), "held")
	old.server.Restart(t, true)
	want(t, "a new Client after the former primary has booted", inTime(func() error { return tryLock("held") }), distlock.ErrHeld)
	must(t, held.Release(ctx))

	b := driverFor(t, both)
	b.nextSweep.Store(math.MaxInt64)
	grant := func() error { return acquire(ctx, newLock(b, newName())) }
	eventually(t, "the Client uses the newer primary", func() bool { return grant() == nil && b.db.latest.Load() == b.db.hosts[1] })
	newer.Refuse()
	newer.Reset()
	eventually(t, "the Client meets the former primary", func() bool {
		err := grant()
		return errors.Is(err, errFormerPrimary) || quarantine.In(err) != nil
	})
	ageSilence(b, 25*time.Second)
	want(t, "after half of the pause", grant(), errFormerPrimary)
	ageSilence(b, 25*time.Second)
	want(t, "after the whole pause", grant(), nil)
	must(t, acquire(ctx, newLock(driverFor(t, both+"&quarantine=0"), "y")))
}

func TestSilentHostIsAwaitedOnce(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := newStore(t)
	silent := s.server.Proxy(t)
	silent.Cut()
	b := driverFor(t, s.via(s.server.Addr(), silent.Addr()))
	scout := b.db.hosts[1].scout
	dateAnswers(b, time.Now().Add(-15*time.Second))
	s.take(b, "x")
	granted := time.Now()
	if last, next := scout.lastAnswer(), scout.ask(granted); !last.silent || !next.Began.Before(granted) || time.Since(next.Began) >= compareTimeout {
		t.Errorf("the grant has waited for the question of %v ago, or has sent none; the last one was %+v", time.Since(next.Began), last)
	}

	idle := driverFor(t, s.via(s.server.Addr(), silent.Addr())+"&quarantine=1s&connect_timeout=1").db.hosts[1].scout
	rested := time.Now()
	eventually(t, "an idle Client asks again", func() bool { return idle.lastAnswer().sent.After(rested) })

	b = driverFor(t, s.via(silent.Addr(), s.server.Addr()))
	checked := time.Now()
	if next := b.db.hosts[0].scout.ask(checked); next.Began.Before(checked) {
		t.Error("the Client has waited for the first host twice")
	}
}

// The standby must have room for the fleet when it is promoted.
func TestFailoverAtTheLimitOfConnections(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	old := newStore(t, testbed.Own())
	old.driver()
	role, url := old.newRole()
	old.exec("GRANT pg_read_all_data, pg_write_all_data TO " + role + "; ALTER ROLE " + role + " CONNECTION LIMIT 1")
	s := old.standby()
	b := driverFor(t, strings.Replace(url, old.server.Addr(), old.server.Addr()+","+s.server.Addr(), 1)+"&quarantine=1s")
	l, _ := old.take(b, "x")
	eventually(t, "the standby has the lock", func() bool { return s.exec("SELECT FROM public.distlock_locks") == 1 })
	old.server.Kill(t)
	promote(t, s.server)
	eventually(t, "a renewal succeeds", func() bool { return l.Renew(t.Context()) == nil })
}

func TestSeparateServersAreRefused(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := newStore(t)
	other := testbed.Postgres(t, testbed.Own(), unkind)
	if err := cycle(t.Context(), client(t, s.via(s.server.Addr(), other.Addr()))); !task.IsPermanent(err) || !strings.Contains(err.Error(), "separate servers") {
		t.Errorf("two servers: %v", err)
	}
	must(t, cycle(t.Context(), client(t, s.via(s.server.Addr(), s.server.Proxy(t).Addr()))))
}
