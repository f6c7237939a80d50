package pgbackend

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/testbed"
)

func TestSearchPathInTheConfig(t *testing.T) {
	const url = "postgres://app@127.0.0.1:1/shop?"
	wantRefusal := func(what string, c *distlock.Client, err error, refused bool) {
		t.Helper()
		if err == nil {
			c.Close()
		}
		if refused != (err != nil) || refused && !(errors.Is(err, distlock.ErrInvalid) && strings.Contains(err.Error(), "add schema=public")) {
			t.Errorf("%s: %v; want a refusal: %t", what, err, refused)
		}
	}
	for params, refused := range map[string]bool{
		"search_path=staging":                             true,
		"SEARCH_PATH=$user,staging,public":                true,
		"search_path=$user":                               true,
		"search_path=public_api":                          true,
		"search_path=%22Public%22":                        true,
		"options=-csearch_path%3Dstaging":                 true,
		"options=-c%20jit%3Doff%20--search-path%3Dtenant": true,

		"":                                  false,
		"search_path=":                      false,
		"search_path=Public,extensions":     false,
		"search_path=staging&schema=public": false,
		"options=-c%20search_path%3D%22$user%22,%5C%20public%20-cjit%3Doff": false,
		"options=-csearch_path%3Dstaging&search_path=public":                false,
	} {
		c, err := distlock.Open(t.Context(), url+params)
		wantRefusal(params, c, err, refused)
	}

	t.Setenv("PGOPTIONS", "-c search_path=staging")
	config, err := pgxpool.ParseConfig(url)
	must(t, err)
	for schema, refused := range map[string]bool{"": true, "public": false} {
		c, err := New(config, &Options{Schema: schema})
		wantRefusal("New with the schema "+schema, c, err, refused)
	}
}

func TestSearchPathAtTheServer(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	pooler := testbed.PgBouncer(t, s.server)
	db := newName()
	s.exec("CREATE DATABASE " + db)
	for _, c := range []struct {
		setting, hook string
		refused       bool
	}{
		{setting: "ALTER ROLE $role SET search_path = staging", refused: true},
		{setting: "ALTER ROLE $role IN DATABASE $db SET search_path = $role, public", refused: true},
		{hook: "SET search_path = staging", refused: true},
		{}, // the server's path is elsewhere
		{setting: `ALTER ROLE $role SET search_path = "$user", public; CREATE SCHEMA AUTHORIZATION $role`},
		{setting: `ALTER ROLE $role SET search_path = "\$user", public, extensions`},
		{setting: "ALTER DATABASE $db SET search_path = shop"},
	} {
		role, _ := s.newRole()
		s.exec("ALTER ROLE " + role + " SUPERUSER;" + strings.NewReplacer("$role", role, "$db", db).Replace(c.setting))
		for _, server := range []*testbed.Server{s.server, pooler} {
			config, err := pgxpool.ParseConfig("postgres://" + role + ":hunter2@" + server.Addr() + "/" + db + "?sslmode=disable")
			must(t, err)
			if c.hook != "" {
				if server == pooler {
					continue // it keeps no settings
				}
				config.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error { return conn.PgConn().Exec(ctx, c.hook).Close() }
			}
			for schema, refused := range map[string]bool{"": c.refused, "public": false} {
				client, err := New(config, &Options{Schema: schema})
				must(t, err)
				if err := cycle(t.Context(), client); refused != (err != nil) || refused && !(task.IsPermanent(err) && errors.Is(err, errSearchPath)) {
					t.Errorf("%+v with the schema %q, pooled %t: %v", c, schema, server == pooler, err)
				}
				client.Close()
			}
		}
	}
}
