package pgbackend

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// newDatabase returns the superuser's URL of a new database, and a function that is like exec there.
func (s *store) newDatabase() (url string, exec func(sql string) int) {
	name := newName()
	s.exec("CREATE DATABASE " + name)
	url = inDatabase(s.server.PostgresURL(), name)
	conn, err := pgx.Connect(s.t.Context(), url+"&search_path=public&synchronous_commit=local")
	must(s.t, err)
	s.t.Cleanup(func() { conn.Close(context.Background()) })
	return url, func(sql string) int {
		s.t.Helper()
		tag, err := conn.Exec(s.t.Context(), sql)
		must(s.t, err)
		return int(tag.RowsAffected())
	}
}

func TestFirstLockKeepsLogicalReplication(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := newStore(t, testbed.Own(), testbed.PostgresSettings("wal_level=logical", "wal_retrieve_retry_interval=50ms"))
	url, publisher := s.newDatabase()
	_, subscriber := s.newDatabase()
	publisher("CREATE TABLE orders (id int); CREATE PUBLICATION everything FOR ALL TABLES")
	publisher("SELECT pg_create_logical_replication_slot('reports', 'pgoutput')") // within one server, a subscription cannot
	subscriber("CREATE TABLE orders (id int)")
	subscriber(fmt.Sprintf("CREATE SUBSCRIPTION reports CONNECTION '%s' PUBLICATION everything WITH (create_slot = false, copy_data = false)", url))

	c := client(t, url)
	err := cycle(t.Context(), c)
	if !task.IsPermanent(err) || !strings.Contains(err.Error(), `"everything"`) || !strings.Contains(err.Error(), "allow_publication=true") {
		t.Fatalf("got %v, want a permanent error with the publication and the parameter", err)
	}
	if publisher("SELECT FROM pg_tables WHERE tablename LIKE 'distlock%'") > 0 {
		t.Fatal("the tables were created")
	}
	_, sql, _ := strings.Cut(err.Error(), "let an administrator run:\n")
	everywhere, _, _ := strings.Cut(sql, "/* Only")
	subscriber(everywhere)
	publisher(strings.ReplaceAll(sql, "\n", " ")) // as some logs show it
	must(t, cycle(t.Context(), c))
	publisher("INSERT INTO orders VALUES (1)")
	eventually(t, "the order reaches the subscriber", func() bool { return subscriber("SELECT FROM orders") == 1 })
}

func TestPublicationOfASchema(t *testing.T) {
	t.Parallel()
	s, other := newStore(t), newStore(t)
	if s.exec("SELECT WHERE current_setting('server_version_num')::int >= 150000") == 0 {
		t.Skip("publications of a schema need PostgreSQL 15")
	}
	role, url := s.newRole()
	s.exec("GRANT ALL ON SCHEMA " + s.schema + " TO " + role)
	s.exec("CREATE PUBLICATION " + newName() + " FOR TABLES IN SCHEMA " + s.schema)
	for _, url := range []string{url, url + "&allow_publication=false"} {
		if err := cycle(t.Context(), client(t, url)); !task.IsPermanent(err) || !strings.Contains(err.Error(), "each subscriber") {
			t.Fatalf("got %v, want a refusal", err)
		}
	}
	for _, url := range []string{other.url(), url + "&allow_publication=true", url} {
		must(t, cycle(t.Context(), client(t, url)))
	}
}
