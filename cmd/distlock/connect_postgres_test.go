//go:build linux || darwin

package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"example.com/distlock/internal/harness/testbed"
)

func TestCommandsRefuseASearchPath(t *testing.T) {
	t.Parallel()
	const server, fix = "postgres://app@127.0.0.1:1/shop?search_path=staging", "add schema=public"
	operator(t, server)(exitUsage, fix, "list")
	operator(t, server)(exitUsage, fix, "check")
	startRun(t, server, "job", "--", "true").exits(exitUsage, fix)
}

func TestKeywordsAndDroppedTables(t *testing.T) {
	t.Parallel()
	url := testbed.Postgres(t).PostgresURL()
	c, err := pgx.ParseConfig(url)
	if err != nil {
		t.Fatal(err)
	}
	exec := postgresSession(t, url)
	schema, _ := newSchema()
	exec("CREATE SCHEMA " + schema)
	server := fmt.Sprintf("host=%s port=%d user=%s password=%s schema='%s'", c.Host, c.Port, c.User, c.Password, strings.Trim(schema, `"`))
	startRun(t, server, "job", "--", "true").exits(0, "")
	exec("DROP SCHEMA " + schema + " CASCADE")
	operator(t, server)(exitOK, "were dropped", "list")
	operator(t, server)(exitOK, "longest TTL", "inspect", "job")
}

func TestMisplacedKeywordsShowNoPassword(t *testing.T) {
	t.Parallel()
	for command, want := range map[string]int{"check": exitUsage, "inspect": exitError} { // inspect takes it for a name
		code, out, errs := program(t.Context(), command, "-server", "postgres://127.0.0.1:1", "host=db password = 'top secret'")
		if code != want || strings.Contains(out+errs, "secret") || command == "inspect" && !strings.Contains(errs, "counts as a name") {
			t.Errorf("%s: exit %d\n%s%s", command, code, out, errs)
		}
	}
}
