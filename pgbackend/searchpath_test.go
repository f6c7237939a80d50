package pgbackend

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock"
)

func TestSearchPathWarning(t *testing.T) {
	const url = "postgres://app@127.0.0.1:1/shop?"
	var log strings.Builder
	logger := distlock.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))
	wantWarnings := func(what string, n int) {
		t.Helper()
		if strings.Count(log.String(), "ignores the search_path") != n {
			t.Errorf("%s: want %d warnings, got %q", what, n, &log)
		}
		log.Reset()
	}
	for params, n := range map[string]int{
		"search_path=staging":                             1,
		"SEARCH_PATH=$user,staging,public":                1,
		"search_path=public_api":                          1,
		"search_path=%22Public%22":                        1,
		"currentSchema=staging":                           1,
		"options=-csearch_path%3Dstaging":                 1,
		"options=-c%20jit%3Doff%20--search-path%3Dtenant": 1,

		"":                                  0,
		"search_path=":                      0,
		"search_path=Public,extensions":     0,
		"search_path=staging&schema=public": 0,
		"options=-c%20search_path%3D%22$user%22,%5C%20public%20-cjit%3Doff": 0,
		"options=-csearch_path%3Dstaging&search_path=public":                0,
	} {
		client(t, url+params, logger)
		wantWarnings(params, n)
	}

	t.Setenv("PGOPTIONS", "-c search_path=staging")
	config, err := pgxpool.ParseConfig(url)
	must(t, err)
	for schema, n := range map[string]int{"": 1, "public": 0} {
		c, err := New(config, &Options{Schema: schema}, logger)
		must(t, err)
		must(t, c.Close())
		wantWarnings("New with the schema "+schema, n)
	}
}
