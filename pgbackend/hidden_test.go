package pgbackend

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// These statements hide the timeline in one database.
const (
	revokeTimeline      = "REVOKE EXECUTE ON FUNCTION pg_control_system FROM PUBLIC"
	unsupportedTimeline = `ALTER FUNCTION pg_walfile_name RENAME TO hidden;
		CREATE FUNCTION pg_catalog.pg_walfile_name(pg_lsn) RETURNS text LANGUAGE plpgsql AS 'BEGIN RAISE feature_not_supported; END'`
)

// hidingDatabase returns the URL of an ordinary role in a new database, after it has run hide there.
func (s *store) hidingDatabase(hide string) (url string, exec func(sql string) int) {
	url, exec = s.newDatabase()
	role, _ := s.newRole()
	exec(hide + "; GRANT ALL ON SCHEMA public TO " + role)
	_, rest, _ := strings.Cut(url, "@")
	return "postgres://" + role + ":hunter2@" + rest, exec
}

// wantHidden checks that err refuses a hidden timeline for good. It returns the statement that the error advises, if any.
func wantHidden(t testing.TB, err error, missing string) (cure string) {
	t.Helper()
	if !task.IsPermanent(err) || !strings.Contains(err.Error(), missing) || !strings.HasSuffix(err.Error(), quarantine.Waive) {
		t.Fatalf("got %v, want a permanent error that names %s and quarantine=0", err, missing)
	}
	_, cure, _ = strings.Cut(err.Error(), "run:")
	return cure
}

func TestHiddenTimelineIsRefused(t *testing.T) {
	t.Parallel()
	for missing, hide := range map[string]string{
		"for function pg_control_system":  revokeTimeline,
		"for function pg_current_wal_lsn": "REVOKE EXECUTE ON FUNCTION pg_current_wal_lsn FROM PUBLIC",
		"for function pg_walfile_name":    "REVOKE EXECUTE ON FUNCTION pg_walfile_name FROM PUBLIC",
		"a server that supports":          unsupportedTimeline,
	} {
		url, exec := newStore(t).hidingDatabase(hide)
		c := client(t, url)
		wantHidden(t, c.Ping(t.Context()), missing)
		if exec("SELECT FROM pg_tables WHERE schemaname = 'public'") != 0 {
			t.Error("the Client has created tables on a server that it refuses")
		}
		must(t, cycle(t.Context(), client(t, url+"&quarantine=0")))

		_, err := c.Lock(t.Context(), "x")
		if cure := wantHidden(t, err, missing); hide != unsupportedTimeline {
			exec(cure)
			must(t, cycle(t.Context(), c))
		} else if cure != "" {
			t.Errorf("the error advises %s, which cannot help", cure)
		}
	}
}

// Aurora cannot run here. The imitation has its function, and refuses one of the others.
func TestAuroraNeedsNoTimeline(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	url, _ := s.hidingDatabase(unsupportedTimeline + "; CREATE FUNCTION pg_catalog.aurora_version() RETURNS text RETURN '17.7.2'")
	var requests atomic.Int32
	b := countedDriver(t, faultproxy.Remote(url)+longQuarantine, &requests)
	must(t, b.Check(t.Context()))
	requests.Store(0)
	if s.take(b, "x"); requests.Load() != 1 {
		t.Errorf("a grant took %d round trips", requests.Load())
	}

	twoEndpoints := strings.Replace(url, s.server.Addr(), s.server.Addr()+","+s.server.Proxy(t).Addr(), 1)
	must(t, cycle(t.Context(), client(t, twoEndpoints+patientLogins)))
}

// A primary keeps its timeline while it runs, so a Client needs the right again only after a restart or a failover.
func TestTimelineIsHiddenLater(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	ctx := t.Context()
	s := newStore(t, testbed.Own())
	role, url := s.newRole()
	s.exec("GRANT ALL ON SCHEMA " + s.schema + " TO " + role)
	b := driverFor(t, strings.Replace(url, s.server.Addr(), testbed.PgBouncer(t, s.server, testbed.PostgresSettings("server_login_retry=0")).Addr(), 1))
	held, _ := s.take(b, "held")
	s.exec(revokeTimeline)
	must(t, held.Renew(ctx))
	s.take(b, "before")

	s.server.Restart(t, true)
	var err error
	eventually(t, "the Client reaches the server", func() bool {
		err = acquire(ctx, newLock(b, "after"))
		return err == nil || task.IsPermanent(err)
	})
	wantHidden(t, err, "pg_control_system")
	if !b.MayRecover(err) {
		t.Error("Repeat and Lead would give up")
	}
	s.exec(wantHidden(t, held.Renew(ctx), "pg_control_system"))
	must(t, held.Renew(ctx))
	s.take(b, "after")
}

func TestOtherHostHidesItsTimeline(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	old := newStore(t, testbed.Own())
	role, url := old.newRole()
	old.exec("GRANT ALL ON SCHEMA " + old.schema + " TO " + role)
	s := old.standby()
	hosts := strings.Join([]string{old.server.Addr(), s.server.Addr(), old.server.Proxy(t).Addr()}, ",")
	b := driverFor(t, strings.Replace(url, old.server.Addr(), hosts, 1)+patientLogins)
	held, _ := old.take(b, "held")
	renewAfterComparison := func() error {
		dateAnswers(b, time.Now().Add(-time.Minute))
		b.db.beginComparison(time.Now())
		dateAnswers(b, time.Now())
		return held.Renew(ctx)
	}

	old.exec("SET synchronous_commit = on;" + revokeTimeline) // or the standby would get it late
	eventually(t, "the standby hides its timeline", func() bool {
		return s.exec("SELECT WHERE has_function_privilege($1, 'pg_control_system()', 'EXECUTE')", role) == 0
	})
	must(t, renewAfterComparison()) // neither a standby nor a second address of the primary is a danger

	promote(t, s.server)
	cure := wantHidden(t, renewAfterComparison(), s.server.Addr()+" hides its timeline")
	wantHidden(t, acquire(ctx, newLock(b, "x")), "pg_control_system")

	wantPause := pauseCheck(t)
	s.exec(cure)
	old.exec(cure)
	if err := renewAfterComparison(); err != nil {
		t.Errorf("after the GRANT: %v", err)
	}
	wantPause("after the GRANT", acquire(ctx, newLock(b, "x")), 50*time.Second)
}
