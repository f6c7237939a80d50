package testbed

import (
	"context"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"example.com/distlock/internal/test/tier"
)

func TestContainersRunSharedPostgres(t *testing.T) {
	tier.Slow(t)
	if postgresBed.open(t).Provider() != "containers" {
		t.Skip("needs DISTLOCK_TESTBED=containers")
	}
	t.Parallel()
	s := Postgres(t, PostgresSettings("max_connections=120"))
	if _, ok := s.inst.(*ctr); !ok {
		t.Fatalf("the server is a %T, want a container", s.inst)
	}
	conn, err := pgx.Connect(t.Context(), s.PostgresURL())
	check(t, err)
	defer conn.Close(t.Context())
	var limit, release string
	check(t, conn.QueryRow(t.Context(), "SELECT current_setting('max_connections'), current_setting('server_version')").Scan(&limit, &release))
	if limit != "120" {
		t.Errorf("max_connections is %s, want 120", limit)
	}
	if os.Getenv(images[kindPostgres].variable) == "" && !strings.HasPrefix(release, kindPostgres.version()+".") {
		t.Errorf("images/versions names PostgreSQL %s, but the server says %s", kindPostgres.version(), release)
	}
	_, err = pgx.Connect(t.Context(), strings.Replace(s.PostgresURL(), postgresPassword(), "wrong", 1))
	if err == nil || !strings.Contains(err.Error(), "password authentication failed") {
		t.Errorf("a login with a wrong password: %v", err)
	}
	if _, err := s.bed.PostgresStandby(t.Context(), s); err == nil || !strings.Contains(err.Error(), "testbed.Process()") {
		t.Errorf("a standby: %v, want an error that names testbed.Process()", err)
	}
}

func TestContainersWithoutThePostgresImage(t *testing.T) {
	tier.Slow(t)
	needContainers(t)
	t.Setenv(networkVar, "")                // a chosen network would rule out processes
	t.Setenv("XDG_CACHE_HOME", t.TempDir()) // keeps the failed pull from other programs
	t.Setenv(images[kindPostgres].variable, "not a name")
	for needed, want := range map[bool]string{false: "containers", true: "processes"} {
		b, err := Open(t.Context(), Config{Provider: "auto", PostgresImage: needed, Log: io.Discard})
		check(t, err)
		check(t, b.Close())
		if b.Provider() != want {
			t.Errorf("with PostgresImage = %t, the provider is %s, want %s", needed, b.Provider(), want)
		}
	}
}

func TestPostgres(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	connect := func(url string) *pgx.Conn {
		t.Helper()
		conn, err := pgx.Connect(t.Context(), url+"&default_query_exec_mode=simple_protocol")
		check(t, err)
		t.Cleanup(func() { conn.Close(context.Background()) })
		return conn
	}
	run := func(conn *pgx.Conn, statement string) {
		t.Helper()
		_, err := conn.Exec(t.Context(), statement)
		check(t, err)
	}
	want := func(conn *pgx.Conn, query, want string) {
		t.Helper()
		var got string
		if err := conn.QueryRow(t.Context(), query).Scan(&got); err != nil || got != want {
			t.Fatalf("%s: got %q, %v; want %q", query, got, err, want)
		}
	}

	primary := Postgres(t, Own(), PostgresTLS(), PostgresSettings("max_connections=120", "fsync=off"))
	standby := PostgresStandby(t, primary)
	bouncer := PgBouncer(t, primary)
	admin := connect(primary.PostgresURL())
	want(admin, "SHOW max_connections", "120")
	want(admin, "SELECT application_name FROM pg_stat_replication", StandbyName)

	run(admin, "CREATE ROLE later LOGIN PASSWORD 'secret'; CREATE TABLE t AS SELECT 'replicated' AS v")
	pooled := strings.Replace(bouncer.PostgresURL(), postgresUser+":"+postgresPassword(), "later:secret", 1)
	want(connect(pooled), "SELECT current_user", "later")
	bouncer.Restart(t, true)
	want(connect(pooled), "SELECT current_user", "later")

	replica := connect(standby.PostgresURL())
	check(t, poll(t.Context(), "replication", func() error { return standby.confirm(t.Context(), "SELECT count(*) = 1 FROM t") }))
	standby.Link().Cut()
	run(admin, "INSERT INTO t VALUES ('lost')")

	// An existing connection talks to a child of the postmaster.
	frozen := connect(primary.PostgresURL())
	primary.Pause(t)
	soon, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if frozen.Ping(soon) == nil {
		t.Error("a paused server responds")
	}
	primary.Resume(t)
	check(t, admin.Ping(t.Context()))

	// A paused child cannot notice the death of the postmaster, so only Kill can end it.
	lockFile, err := os.ReadFile(primary.inst.(*postgresProcess).dir + "/data/postmaster.pid")
	check(t, err)
	primary.Pause(t)
	primary.Kill(t)
	if stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", admin.PgConn().PID())); err == nil && !strings.Contains(string(stat), ") Z ") {
		t.Errorf("a child has survived Kill: %s", stat)
	}
	segment := strings.Join(strings.Fields(strings.Split(string(lockFile), "\n")[6]), " +")
	if all, _ := os.ReadFile("/proc/sysvipc/shm"); regexp.MustCompile(`\b` + segment + `\b`).Match(all) {
		t.Error("the shared memory has survived Kill")
	}

	standby.Promote(t)
	run(replica, "INSERT INTO t VALUES ('promoted')")
	want(replica, "SELECT string_agg(v, ' ') FROM t", "replicated promoted")
	standby.Stop(t) // while a client is connected
	if standby.Ping(t.Context()) == nil {
		t.Error("a stopped server responds")
	}

	primary.Restart(t, true)
	want(connect(primary.PostgresURL()), "SELECT string_agg(v, ' ') FROM t", "replicated lost")
	primary.Restart(t, false)
	want(connect(primary.PostgresURL()), "SELECT (to_regclass('t') IS NULL)::text", "true")

	standby.Restart(t, true)
	primary.Follow(t, standby)
	want(connect(primary.PostgresURL()), "SELECT string_agg(v, ' ') FROM t WHERE pg_is_in_recovery()", "replicated promoted")
}
