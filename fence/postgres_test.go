//go:build unix

package fence_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/lib/pq"

	"example.com/distlock"
	"example.com/distlock/fence"
	"example.com/distlock/fence/pgxfence"
	"example.com/distlock/internal/harness/testbed"
)

func TestPostgres(t *testing.T) {
	t.Parallel()
	server := postgres(t)
	tests := map[string]func(*testing.T){
		"pq, spoiled replies": func(t *testing.T) {
			s, source := server.store(t, "read committed", "")
			spoiledReplies(t, s, source, postgresReplies)
		},
		"pgx, spoiled replies": func(t *testing.T) {
			s, _ := server.store(t, "read committed", "cache_statement")
			spoiledPgxReplies(t, s)
		},
		"pq, wrong fence": func(t *testing.T) {
			s, _ := server.store(t, "read committed", "")
			wantError(t, sqlClient{s.admin, newMySQL}.Do(t.Context(), "", "n", token(1), nothing), "use fence.SQL")
		},
		"pq, documented column": func(t *testing.T) {
			s, _ := server.store(t, "read committed", "")
			documentedColumn(t, s.admin, false)
		},
		"pgx, shared rows": func(t *testing.T) { sharedRows(t, server) },
		"pgx, connections": func(t *testing.T) { pgxConnections(t, server) },
	}
	for _, c := range []struct{ level, pgxMode string }{
		{"read committed", ""},
		{"repeatable read", ""},
		{"serializable", ""},
		{"read committed", "cache_statement"},
		{"repeatable read", "cache_describe"},
		{"read committed", "describe_exec"},
		{"serializable", "exec"},
		{"read committed", "simple_protocol"},
	} {
		name := "pq, " + c.level
		if c.pgxMode != "" {
			name = "pgx, " + c.level + ", " + c.pgxMode
		}
		tests[name] = func(t *testing.T) {
			s, _ := server.store(t, c.level, c.pgxMode)
			testSQL(t, s)
		}
	}
	sideBySide(t, tests)
}

// fence.SQL and pgxfence refuse each other's earlier claims, and store the documented keys.
func sharedRows(t *testing.T, server postgresServer) {
	s, _ := server.store(t, "read committed", "cache_statement")
	clients := []client{s.client, sqlClient{s.admin, newSQL}}
	if a, b := clients[0].Schema(""), clients[1].Schema(""); a != b {
		t.Errorf("the schemas differ:\n%s\n%s", a, b)
	}
	for name, key := range map[string]string{
		"account/7":                 "account/7",
		"a\x00b":                    "610062" + strings.Repeat(".", 507),
		strings.Repeat("\x00", 512): strings.Repeat("0", 1024),
	} {
		for i, c := range clients {
			n := distlock.Token(10 + 2*i)
			must(t, c.Do(t.Context(), "", name, token(n), nothing))
			if err := clients[1-i].Do(t.Context(), "", name, token(n-1), nothing); !errors.Is(err, fence.ErrStale) {
				t.Errorf("%.20q after a claim by %T: %v, want ErrStale", name, c, err)
			}
		}
		var latest int
		if err := s.admin.QueryRow("SELECT token FROM distlock_fence WHERE name = $1", key).Scan(&latest); latest != 12 {
			t.Errorf("the row of %.20q has the token %d, %v; want 12", name, latest, err)
		}
	}
}

// Do works on a single connection, and leaves it usable.
func pgxConnections(t *testing.T, server postgresServer) {
	s, source := server.store(t, "read committed", "cache_statement")
	conn, err := pgx.Connect(t.Context(), source)
	must(t, err)
	defer conn.Close(t.Context())
	pooled, err := s.client.(pgxClient).pool.Acquire(t.Context())
	must(t, err)
	defer pooled.Release()

	var f pgxfence.Fence
	for name, db := range map[string]pgxfence.DB{"pgx.Conn": conn, "pgxpool.Conn": pooled} {
		do := func(n distlock.Token) error { return f.Do(t.Context(), db, name, n, func(pgx.Tx) error { return nil }) }
		ctx, lose := context.WithCancelCause(t.Context())
		if err := f.Do(ctx, db, name, 2, func(pgx.Tx) error { lose(distlock.ErrLost); return nil }); !errors.Is(err, distlock.ErrLost) {
			t.Errorf("%s: %v, want ErrLost", name, err)
		}
		if err := do(1); !errors.Is(err, fence.ErrStale) {
			t.Errorf("%s: %v, want ErrStale", name, err)
		}
		must(t, do(3))

		tx, err := db.BeginTx(t.Context(), pgx.TxOptions{})
		must(t, err)
		if err := do(4); !errors.Is(err, distlock.ErrInvalid) {
			t.Errorf("%s in a transaction: %v, want ErrInvalid", name, err)
		}
		must(t, tx.Rollback(t.Context()))
	}
}

// A postgresServer is the URL of a server.
type postgresServer string

// store returns a store in a new schema, and its data source name. The client is lib/pq if pgxMode is
// empty.
func (p postgresServer) store(t *testing.T, level, pgxMode string) (s *store, source string) {
	schema := "s" + strings.ToLower(rand.Text())
	plain := fmt.Sprintf("%s&search_path=%s&application_name=%[2]s", p, schema)
	source = fmt.Sprintf("%s&default_transaction_isolation=%s", plain, url.PathEscape(level))
	s = &store{admin: open(t, "postgres", plain)}
	s.waiters = func(ctx context.Context) (n int, err error) {
		const query = "SELECT count(*) FROM pg_stat_activity WHERE application_name = $1 AND wait_event IN ('transactionid', 'tuple')"
		err = s.admin.QueryRowContext(ctx, query, schema).Scan(&n)
		return n, err
	}
	if pgxMode == "" {
		s.client = sqlClient{open(t, "postgres", source), newSQL}
	} else {
		pool, err := pgxpool.New(t.Context(), source+"&pool_max_conns=4&default_query_exec_mode="+pgxMode)
		must(t, err)
		t.Cleanup(pool.Close)
		s.client = pgxClient{pool}
	}
	s.exec(t, "CREATE SCHEMA "+schema)
	return s.create(t), source
}

func postgres(t *testing.T) postgresServer {
	t.Helper()
	server := testbed.Postgres(t, testbed.Own(), testbed.PostgresSettings("fsync=off", "shared_buffers=16MB"))
	return postgresServer(server.PostgresURL())
}
