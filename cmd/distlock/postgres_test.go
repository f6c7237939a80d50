//go:build linux || darwin

package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"example.com/distlock"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// postgresSession connects, and returns a function that runs statements.
func postgresSession(t *testing.T, server string) (exec func(statements ...string)) {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), server)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(context.Background()) })
	return func(statements ...string) {
		t.Helper()
		for _, sql := range statements {
			if _, err := conn.Exec(t.Context(), sql); err != nil {
				t.Fatalf("%s: %v", sql, err)
			}
		}
	}
}

// newRole creates an ordinary role with unusual defaults. It returns its quoted name, and its URL for the server via.
func newRole(t *testing.T, exec func(...string), via *testbed.Server) (role, server string) {
	name := "App  " + rand.Text()[:8]
	role = pgx.Identifier{name}.Sanitize()
	exec("CREATE ROLE " + role + " LOGIN PASSWORD 'secret'")
	for _, setting := range []string{"bytea_output = escape", "DateStyle = German", "IntervalStyle = iso_8601", "search_path = ''", "default_transaction_isolation = serializable"} {
		exec("ALTER ROLE " + role + " SET " + setting)
	}
	return role, fmt.Sprintf("postgresql://%s@%s/postgres?sslmode=disable", url.UserPassword(name, "secret"), via.Addr())
}

// newSchema returns the quoted name of a schema that does not exist yet, and the parameter for a URL.
func newSchema() (schema, param string) {
	name := "Locks " + rand.Text()
	return pgx.Identifier{name}.Sanitize(), "&schema=" + url.PathEscape(name)
}

func TestPostgresCommands(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := testbed.Postgres(t)
	exec := postgresSession(t, s.PostgresURL())
	schema, param := newSchema()
	exec("CREATE SCHEMA " + schema)
	server := s.PostgresURL() + param
	do := operator(t, server)

	const unused = "no client has used this database and schema"
	do(exitOK, unused, "list")
	do(exitOK, unused, "list", "-marks")
	do(exitOK, `"unused_prefix":true`, "inspect", "-json", "job")
	do(exitNothing, unused, "unlock", "-yes", "job")
	do(exitNothing, unused, "forget", "job")
	exec("DROP SCHEMA "+schema, "CREATE SCHEMA "+schema) // fails if it has a table

	startRun(t, server, "-once", "1h", "job/1", "--", "true").exits(0, "")
	startRun(t, server, "-once", "1h", "job/1", "--", "false").exits(0, "")
	do(exitOK, "done by", "inspect", "job/1")
	if out := do(exitOK, "", "inspect", "-json", "job"); strings.Contains(out, "mark") || strings.Contains(out, "unused") {
		t.Errorf("the start of a marked name: %s", out)
	}
	do(exitOK, "job/1", "list", "-marks")
	do(exitOK, "can run again", "forget", "job/1")

	mustLock(t, dial(t, server), "stuck", distlock.WithMetadata("web-7"))
	afterShortWait(func(wait string) *running { return startRun(t, server, "-wait", wait, "stuck", "--", "true") }).exits(exitHeld, "web-7")
	do(exitOK, "web-7", "list")
	do(exitOK, "removed this holder", "unlock", "-yes", "stuck")
	do(exitOK, "the lock is free", "inspect", "stuck")

	exec("DROP TABLE " + schema + ".distlock_marks")
	do(exitError, "only 2 of the 3 tables", "list")
}

func TestPostgresHasNoSharing(t *testing.T) {
	t.Parallel()
	for scheme, flag := range map[string]string{"postgres": "-shared", "postgresql": "-limit=2"} {
		code, _, errs := program(t.Context(), "run", "-server", scheme+"://"+silentServer(t), flag, "job", "--", "true")
		if code != exitUsage || !strings.Contains(errs, "PostgreSQL has only exclusive locks") {
			t.Errorf("%s: exit %d\n%s", flag, code, errs)
		}
	}
}

func TestPostgresErrorsHaveRunnableSQL(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := testbed.Postgres(t)
	exec := postgresSession(t, s.PostgresURL())
	role, server := newRole(t, exec, s)
	schema, param := newSchema()
	server += param
	sqlOf := func(want int, args ...string) string {
		t.Helper()
		code, _, errs := program(t.Context(), append([]string{args[0], "-server", server}, args[1:]...)...)
		_, sql, ok := strings.Cut(errs, beforeSQL)
		if code != want || !ok || strings.Contains(errs, "secret") {
			t.Fatalf("%q: exit %d\n%s", args, code, errs)
		}
		return strings.TrimSpace(sql)
	}

	sql := wantCheck(t, server, exitError, "failure connection").Findings[0].Fix
	for _, got := range []string{
		sqlOf(exitError, "check"),
		sqlOf(exitServer, "run", "job", "--", "true"),
		sqlOf(exitServer, "run", "-wait", "1m", "job", "--", "true"),
		sqlOf(exitServer, "run", "-once", "1m", "job", "--", "true"),
	} {
		if got != sql {
			t.Errorf("got\n%s\nbut check -json has\n%s", got, sql)
		}
	}
	exec(sql, "REVOKE ALL ON SCHEMA "+schema+" FROM "+role)
	exec(sqlOf(exitError, "list"))
	operator(t, server)(exitOK, "the lock is free", "inspect", "job")
}

func TestPostgresShowsNoPassword(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	addr := testbed.Postgres(t).Addr()
	for _, server := range []string{
		"postgres://postgres:secret@" + addr + "/postgres",
		"postgres://postgres@" + addr + "/postgres?password=secret",
		"postgres://postgres:secret@" + addr + "/postgres?sslmode=wrong&sslpassword=secret",
		"postgres://postgres:secret@" + addr + "/%zz?password=secret",
		"postgres://postgres@" + addr + "/postgres&password=secret",
	} {
		for _, command := range []string{"check", "list"} {
			code, out, errs := program(t.Context(), command, "-json", "-server", server)
			if code == exitOK || errs == "" || strings.Contains(out+errs, "secret") {
				t.Errorf("%s %s: exit %d\n%s%s", command, server, code, out, errs)
			}
		}
	}
}

func TestCheckPostgres(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := testbed.Postgres(t)
	exec := postgresSession(t, s.PostgresURL())
	role, server := newRole(t, exec, testbed.PgBouncer(t, s))
	schema, param := newSchema()
	server += param
	exec("CREATE SCHEMA " + schema + " AUTHORIZATION " + role)
	wantCheck(t, server, exitOK, "ok permissions", "ok listing", "note tables", "ok persistence", "note replicas", "ok autovacuum", "ok snapshots", "ok connections")

	exec("ALTER TABLE "+schema+".distlock_locks SET UNLOGGED", "ALTER TABLE "+schema+".distlock_marks SET (autovacuum_enabled = no)")
	fixes, _ := wantCheck(t, server, exitDangerous, "warning persistence", "warning autovacuum").fixes()
	exec(fixes...)
	if c := wantCheck(t, server, exitOK, "ok persistence", "ok autovacuum"); strings.Contains(fmt.Sprint(c.Findings), "created") {
		t.Error("check claims to have created tables that existed")
	}

	exec("ALTER ROLE " + role + " CONNECTION LIMIT 4")
	wantCheck(t, server, exitDangerous, "warning connections")
}

func TestCheckHiddenTimeline(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := testbed.Postgres(t, testbed.Own())
	exec := postgresSession(t, s.PostgresURL())
	role, server := newRole(t, exec, s)
	exec("GRANT CREATE ON SCHEMA public TO "+role, "REVOKE EXECUTE ON FUNCTION pg_control_system FROM PUBLIC")
	refused := wantCheck(t, server, exitError, "failure connection")
	refused.wantText(t, "hides its timeline")
	refused.wantText(t, "quarantine=0")
	wantCheck(t, server+"&quarantine=0", exitOK, "ok permissions")

	exec(refused.Findings[0].Fix)
	wantCheck(t, server, exitOK, "ok permissions")
}

// The testbed has only one version of PostgreSQL, and no other product.
func TestCheckPostgresVersion(t *testing.T) {
	t.Parallel()
	for banner, want := range map[string]admin.Level{
		"PostgreSQL 15.8 (Debian 15.8-0+deb12u1) on x86_64-pc-linux-gnu": admin.OK,
		"PostgreSQL 18.1 on x86_64-pc-linux-gnu":                         admin.OK,
		"PostgreSQL 19beta1 on aarch64-unknown-linux-musl":               admin.Note,
		"PostgreSQL 15.2-YB-2.25.0.0-b0 on x86_64-pc-linux-gnu":          admin.Warning,
		"CockroachDB CCL v24.1.0":                                        admin.Warning,
	} {
		if f := (postgresVersion{banner}).judge("version"); f.Level != want {
			t.Errorf("%s: %+v, want %s", banner, f, want)
		}
	}
}

func TestSynchronousStandbyNames(t *testing.T) {
	t.Parallel()
	for setting, want := range map[string]string{
		``:                      `0 []`,
		`*`:                     `1 ["*"]`,
		`One, 2`:                `1 ["one" "2"]`,
		`2(a,b)`:                `2 ["a" "b"]`,
		`ANY 2 ("a, ""b)", c) `: `2 ["a, \"b)" "c"]`,
		`first 3 (*)`:           `3 ["*"]`,
	} {
		needed, names := replication{Names: setting}.synchronous()
		if got := fmt.Sprintf("%d %q", needed, names); got != want {
			t.Errorf("%s: %s, want %s", setting, got, want)
		}
	}
}

func TestOnlyStandbysShouldConfirm(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ setting, standby, state, fix string }{
		{"", "15/main", "async", `names = '"15/main"'`},
		{"", "a'\"`\\ ", "async", `names = E'"a\x27""\x60\x5c\x20"'`},
		{"*", "one", "sync", `only standbys`},
		{"*", "one", "potential", `only standbys`},
		{"*", "one", "", `only standbys`},
	} {
		r := decode[replication](t, fmt.Sprintf(`{"names": %q, "receivers": [
			{"name": %q, "standby": true}, {"name": %[2]q, "standby": true}, {"name": "debezium", "state": %q}]}`, c.setting, c.standby, c.state))
		if f := r.judge("replicas", false); f.Level != admin.Warning || !strings.Contains(f.Fix, c.fix) {
			t.Errorf("%+v: %+v", c, f)
		}
	}
}

func TestCheckPostgresAccess(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := testbed.Postgres(t)
	exec := postgresSession(t, s.PostgresURL())
	owner, asOwner := newRole(t, exec, s)
	service, asService := newRole(t, exec, s)
	schema, param := newSchema()
	asOwner, asService = asOwner+param, asService+param
	tables := " ON ALL TABLES IN SCHEMA " + schema
	anonymous, group := pgx.Identifier{"anon`\"  \x1b;é" + rand.Text()}.Sanitize(), "group_"+rand.Text()
	exec("CREATE SCHEMA "+schema+" AUTHORIZATION "+owner, "GRANT USAGE ON SCHEMA "+schema+" TO PUBLIC",
		"CREATE ROLE "+anonymous+" ROLE "+owner, "CREATE ROLE api_"+rand.Text()+" LOGIN NOINHERIT IN ROLE "+anonymous,
		"ALTER DEFAULT PRIVILEGES FOR ROLE "+owner+" IN SCHEMA "+schema+" GRANT ALL ON TABLES TO "+anonymous)
	mend := func(server string) {
		t.Helper()
		fixes, _ := wantCheck(t, server, exitDangerous, "warning access").fixes()
		exec(fixes...)
		wantCheck(t, server, exitOK, "ok access", "ok permissions")
	}
	mend(asOwner)
	exec("GRANT ALL" + tables + " TO PUBLIC")
	mend(asService)

	exec("CREATE ROLE "+group+" ROLE "+service, "GRANT ALL"+tables+" TO "+group, "GRANT SELECT"+tables+" TO PUBLIC")
	wantCheck(t, asService, exitOK, "ok access")
	if c := wantCheck(t, asOwner, exitOK, "note access"); strings.Contains(fmt.Sprint(c.Findings), "publication") {
		t.Error("check reports a publication that does not exist")
	}
	exec("CREATE PUBLICATION " + schema + " FOR TABLE " + schema + ".distlock_marks")
	wantCheck(t, asService, exitOK, "unknown publication")
}

func TestToolsRefuseWithFewConnections(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := testbed.Postgres(t)
	exec := postgresSession(t, s.PostgresURL())
	role, server := newRole(t, exec, s)
	schema, param := newSchema()
	exec("CREATE SCHEMA "+schema+" AUTHORIZATION "+role, "ALTER ROLE "+role+" CONNECTION LIMIT 11")
	small := testbed.Redis(t, testbed.Own(), testbed.Durable(), testbed.RedisArgs("--maxclients", "11"))
	for _, server := range []string{server + param, "redis://" + small.Addr()} {
		operator(t, server)(exitDangerous, "WARNING  conformance  no case has run: too few connections", "check", "-conformance")
		code, _, errs := program(t.Context(), "bench", "-short", "-out=", "-workloads=fleet", "-server", server)
		if code != exitError || !strings.Contains(errs, "too few connections are free") {
			t.Errorf("bench: exit %d\n%s", code, errs)
		}
	}
}
