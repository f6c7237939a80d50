//go:build deployments

package deployments

import (
	"context"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/pgbackend"
)

// postgresSetup says how a deployment of pgbackend differs from one server with default settings.
type postgresSetup struct {
	program, bouncer program // default: the installed PostgreSQL and PgBouncer
	bouncerSettings  []string

	restricted bool // the server accepts only TLS and has defaults that do not suit locks; the role may not create tables
	pooled     bool // clients know only the address of PgBouncer
	standby    bool // there is a synchronous standby, and clients know both addresses
}

// postgresDeployment is pgbackend with an ordinary role.
type postgresDeployment struct {
	primary   *testbed.Server
	standby   *testbed.Server // may be nil; from promote until heal, it is the former primary
	bouncer   *testbed.Server // may be nil
	entrances []*testbed.Server
	promoted  bool // since the last heal

	ttl, quarantine string // for the URL; empty means the default
}

func postgres(setup postgresSetup) func(*testing.T, ...testbed.Option) deployment {
	return func(t *testing.T, opts ...testbed.Option) deployment {
		d := startPostgres(t, setup, opts...)
		if setup.standby {
			d.synchronize(t)
		}
		return d
	}
}

// startPostgres leaves a standby asynchronous.
func startPostgres(t *testing.T, setup postgresSetup, opts ...testbed.Option) *postgresDeployment {
	opts = append(opts, testbed.Own(), testbed.PostgresProgram(setup.program.path(t)))
	rights := "GRANT CREATE ON SCHEMA public TO " + appUser.name
	if setup.restricted {
		// With the longest delay of the WAL writer, a crash is sure to lose commits that have not waited for the disk.
		opts = append(opts, testbed.PostgresTLS(),
			testbed.PostgresSettings("default_transaction_isolation=serializable", "synchronous_commit=off", "wal_writer_delay=10s"))
		rights = pgbackend.CreateSQL("") + "REVOKE CREATE ON SCHEMA public FROM PUBLIC;" +
			"GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO " + appUser.name
	}
	d := &postgresDeployment{primary: testbed.Postgres(t, opts...)}
	d.exec(t, "CREATE ROLE "+appUser.name+" LOGIN PASSWORD '"+appUser.password+"';"+rights)
	d.entrances = []*testbed.Server{d.primary}
	switch {
	case setup.pooled:
		d.bouncer = testbed.PgBouncer(t, d.primary, testbed.PostgresProgram(setup.bouncer.path(t)), testbed.PostgresSettings(setup.bouncerSettings...))
		d.entrances = []*testbed.Server{d.bouncer}
	case setup.standby:
		d.standby = testbed.PostgresStandby(t, d.primary)
		d.entrances = append(d.entrances, d.standby)
	}
	return d
}

// admin connects to the primary as the superuser. The caller closes the connection.
func (d *postgresDeployment) admin(t testing.TB) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), d.primary.PostgresURL()+"&synchronous_commit=local&default_transaction_isolation=read%20committed")
	must(t, err)
	return conn
}

// exec runs each script as a transaction of the superuser.
func (d *postgresDeployment) exec(t testing.TB, scripts ...string) {
	t.Helper()
	conn := d.admin(t)
	defer conn.Close(context.Background())
	for _, sql := range scripts {
		_, err := conn.Exec(t.Context(), sql)
		must(t, err)
	}
}

// scan reads one row as the superuser.
func (d *postgresDeployment) scan(t testing.TB, sql string, into ...any) {
	t.Helper()
	conn := d.admin(t)
	defer conn.Close(context.Background())
	must(t, conn.QueryRow(t.Context(), sql).Scan(into...))
}

// synchronize makes the standby synchronous, and waits until it has all commits that did not wait for it.
func (d *postgresDeployment) synchronize(t testing.TB) {
	// Commits begin to wait when the checkpointer has read the setting.
	d.exec(t, "ALTER SYSTEM SET synchronous_standby_names = "+testbed.StandbyName, "SELECT pg_reload_conf()")
	d.waitStandby(t, "sync_state = 'sync'")
	d.exec(t, "CHECKPOINT")
	d.waitCaughtUp(t)
}

func (d *postgresDeployment) waitCaughtUp(t testing.TB) {
	var written string
	d.scan(t, "SELECT pg_current_wal_flush_lsn()::text", &written)
	d.waitStandby(t, "flush_lsn >= '"+written+"'")
}

func (d *postgresDeployment) waitStandby(t testing.TB, condition string) {
	eventually(t, "the standby has "+condition, func() (ok bool) {
		d.scan(t, "SELECT EXISTS (SELECT FROM pg_stat_replication WHERE "+condition+")", &ok)
		return ok
	})
}

// promote leaves the new primary without a standby until heal.
func (d *postgresDeployment) promote(t testing.TB) {
	d.standby.Promote(t)
	d.primary, d.standby, d.promoted = d.standby, d.primary, true
}

// heal makes a former primary the synchronous standby. One that is frozen never runs again.
func (d *postgresDeployment) heal(t testing.TB) {
	if d.promoted {
		d.standby.Follow(t, d.primary)
		d.synchronize(t)
		d.promoted = false
	}
}

// terminate ends all connections of the clients, or those of PgBouncer, and counts them.
func (d *postgresDeployment) terminate(t testing.TB) (n int) {
	d.scan(t, "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE usename = '"+appUser.name+"'", &n)
	return n
}

func (d *postgresDeployment) url(t testing.TB) string {
	u, err := url.Parse(d.entrances[0].PostgresURL())
	must(t, err)
	u.User, u.Host = url.UserPassword(appUser.name, appUser.password), strings.Join(testbed.Addrs(d.entrances), ",")
	if d.ttl != "" {
		u.RawQuery += "&ttl=" + d.ttl
	}
	if d.quarantine != "" {
		u.RawQuery += "&quarantine=" + d.quarantine
	}
	return u.String()
}

// turnQuarantineOff is what the manual advises for a synchronous standby. It affects the Clients that are opened afterwards.
func (d *postgresDeployment) turnQuarantineOff() {
	if d.standby != nil {
		d.quarantine = "0"
	}
}

// outlastLoginRetry is what the manual advises for PgBouncer's defaults. It affects the Clients that are opened afterwards.
func (d *postgresDeployment) outlastLoginRetry() {
	if d.bouncer != nil {
		d.ttl, d.quarantine = "35s", "55s"
	}
}

func (d *postgresDeployment) open(t testing.TB, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	return openURL(t, d.url(t), opts...)
}

func (d *postgresDeployment) version(t testing.TB) (version string) {
	d.scan(t, "SELECT 'PostgreSQL ' || split_part(current_setting('server_version'), ' ', 1)", &version)
	return version
}

// neighbor returns base, since the primary has all locks.
func (*postgresDeployment) neighbor(_, base string) string { return base }

// waitReplicated has nothing to wait for: the disk and the standby have a lock before it is granted.
func (*postgresDeployment) waitReplicated(testing.TB, string) {}

func (d *postgresDeployment) failovers() []failover {
	quick := limits{firstCall: 5 * time.Second, hotPause: 5 * time.Second, handOver: 2 * time.Second}
	restart := quick
	if d.bouncer != nil { // after a failed login, it waits for server_login_retry
		restart.firstCall, restart.hotPause = quick.firstCall+serverLoginRetry, quick.hotPause+serverLoginRetry
	}
	if d.standby != nil { // commits wait for it, and it connects again only after wal_retrieve_retry_interval, 5 s by default
		restart.firstCall, restart.hotPause = 6*time.Second, 6*time.Second
	}
	// The clients can go on when fault returns.
	event := func(name string, l limits, fault func(testing.TB)) failover {
		return failover{
			name: name, limits: l, load: load{exclusive: true, holders: 8, spread: defaultTTL / 3},
			begin: func(t testing.TB, _ string) progress { fault(t); return progress{} },
		}
	}
	all := []failover{
		event("crash", restart, func(t testing.TB) { d.primary.Restart(t, true) }),
		event("fast-shutdown", restart, func(t testing.TB) { d.primary.Stop(t); d.primary.Restart(t, true) }),
		event("terminated-connections", quick, func(t testing.TB) {
			if d.terminate(t) == 0 {
				t.Fatal("there was no connection to terminate")
			}
		}),
	}
	if d.bouncer != nil {
		all = append(all, event("pgbouncer-restart", quick, func(t testing.TB) { d.bouncer.Restart(t, true) }))
	}
	if d.standby != nil {
		// The freeze comes while the primary is the first host of the URL. So a new Client waits for it.
		frozen := limits{firstCall: 20 * time.Second, hotPause: 20 * time.Second, handOver: 10 * time.Second}
		all = slices.Concat(all, []failover{
			event("frozen-primary", frozen, func(t testing.TB) { d.primary.Pause(t); d.promote(t) }),
			event("killed-primary", quick, func(t testing.TB) { d.primary.Kill(t); d.promote(t) }),
		})
	}
	return all
}

// serverLoginRetry is the default of PgBouncer.
const serverLoginRetry = 15 * time.Second
