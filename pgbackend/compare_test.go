package pgbackend

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
)

// driverFor returns a driver that has passed its check.
func driverFor(t testing.TB, url string) *backend {
	t.Helper()
	b, err := fromURL(driver.Config{URL: url, Dial: new(net.Dialer).DialContext})
	must(t, err)
	t.Cleanup(func() { must(t, b.Close(context.Background())) })
	must(t, b.Check(t.Context()))
	return b
}

// dateAnswers makes it look as if the driver had asked its other hosts at this time.
func dateAnswers(b *backend, sent time.Time) {
	for _, s := range b.db.others() {
		if _, next := s.ask(time.Time{}); next.done != nil {
			<-next.done
		}
		s.mu.Lock()
		s.last.sent = sent
		s.mu.Unlock()
	}
}

func TestFormerPrimary(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	old := newStore(t, testbed.Own())
	must(t, cycle(ctx, client(t, old.url())))
	s := old.standby()
	newer := s.server.Proxy(t)
	both := old.via(old.server.Addr(), newer.Addr())
	idle, busy, taker := driverFor(t, both), driverFor(t, both), driverFor(t, both)
	pooled := driverFor(t, old.via(testbed.PgBouncer(t, old.server).Addr(), newer.Addr()))

	s.server.Link().Cut()
	renewed, _ := old.take(busy, "renewed")
	old.take(taker, "expired")
	promote(t, s.server)
	wantPause(t, "a new Client", cycle(ctx, client(t, both)), 50*time.Second)

	idle.db.hosts[1].scout.last.silent = true // too long ago to count
	newer.Delay(20 * time.Millisecond)        // or its answer could come first by chance
	for name, b := range map[string]*backend{"an idle Client": idle, "an idle Client behind a pooler": pooled} {
		dateAnswers(b, time.Now().Add(-21*time.Second))
		wantPause(t, name, acquire(ctx, newLock(b, "x")), 50*time.Second)
	}

	newer.Heal()

	dateAnswers(busy, time.Now().Add(-5*time.Second))
	eventually(t, "a busy Client renews on the newer primary", func() bool { return errors.Is(renewed.Renew(ctx), driver.ErrNotHeld) })

	dateAnswers(taker, time.Now())
	old.exec("UPDATE public.distlock_locks SET expires = clock_timestamp() WHERE name = 'expired'")
	taker.sweepIfDue(ctx)
	want(t, "the grant of an expired lock", acquire(ctx, newLock(taker, "expired")), errFormerPrimary)

	s.ageRecord(time.Hour)
	held, _ := s.take(s.driver(), "held")
	old.server.Restart(t, true)
	_, err := client(t, both).TryLock(ctx, "held")
	want(t, "a new Client after the former primary has booted", err, distlock.ErrHeld)
	must(t, held.Release(ctx))

	const pause = time.Second
	b := driverFor(t, both+"&quarantine=1s")
	s.take(b, "on the newer")
	newer.Refuse()
	newer.Reset()
	silent := time.Now()
	eventually(t, "the Client refuses the former primary", func() bool { return errors.Is(acquire(ctx, newLock(b, "x")), errFormerPrimary) })
	eventually(t, "the Client goes back", func() bool { return acquire(ctx, newLock(b, "x")) == nil })
	if waited := time.Since(silent); waited < pause {
		t.Errorf("the Client went back after %v", waited)
	}
	must(t, acquire(ctx, newLock(driverFor(t, both+"&quarantine=0"), "y")))
}

func TestSilentHostIsAwaitedOnce(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	silent := s.server.Proxy(t)
	silent.Cut()
	b := driverFor(t, s.via(s.server.Addr(), silent.Addr()))
	scout := b.db.hosts[1].scout
	dateAnswers(b, time.Now().Add(-15*time.Second))
	s.take(b, "x")
	if last, next := scout.ask(time.Time{}); !last.silent || time.Since(next.sent) >= compareTimeout {
		t.Errorf("the grant has waited for the question of %v ago; the last one was %+v", time.Since(next.sent), last)
	}

	idle := driverFor(t, s.via(s.server.Addr(), silent.Addr())+"&quarantine=1s&connect_timeout=1").db.hosts[1].scout
	rested := time.Now()
	eventually(t, "an idle Client asks again", func() bool { _, next := idle.ask(time.Time{}); return next.sent.After(rested) })

	b = driverFor(t, s.via(silent.Addr(), s.server.Addr()))
	if _, next := b.db.hosts[0].scout.ask(time.Time{}); next.done != nil {
		t.Error("the Client has waited for the first host twice")
	}
}

// The standby must have room for the fleet when it is promoted.
func TestFailoverAtTheLimitOfConnections(t *testing.T) {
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
	t.Parallel()
	s := newStore(t)
	other := testbed.Postgres(t, testbed.Own(), unkind)
	if err := cycle(t.Context(), client(t, s.via(s.server.Addr(), other.Addr()))); !isPermanent(err) || !strings.Contains(err.Error(), "separate servers") {
		t.Errorf("two servers: %v", err)
	}
	must(t, cycle(t.Context(), client(t, s.via(s.server.Addr(), s.server.Proxy(t).Addr()))))
}
