package pgbackend

import (
	"strings"
	"testing"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/test/backendtest"
)

func TestWireDoc(t *testing.T) {
	doc := backendtest.ReadWireDoc(t, "PostgreSQL")
	doc.Want(t, inSchema(createSQL, quote("public")))
	for _, row := range doc.Examples(t, 2, 2) {
		if got := newLock(&backend{prefix: []byte("distlock")}, row[0]).bucket(); int64(got) != backendtest.CellNumber(row[1]) {
			t.Errorf("%q has the bucket %d, want %s", row[0], got, row[1])
		}
	}
}

func TestClientsCreateTheTablesAtOnce(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	s.schema = `Public."; '\ $$ $x$ %s --` + newName()
	s.exec("CREATE SCHEMA " + quote(s.schema))
	s.exec("GRANT ALL ON SCHEMA " + quote(s.schema) + " TO PUBLIC")
	var checks []<-chan error
	commit := s.begin("SELECT pg_advisory_xact_lock(hashtext('distlock_locks'))")
	for range 4 {
		role, url := s.newRole()
		s.exec("GRANT pg_read_all_data, pg_write_all_data TO " + role)
		c := client(t, strings.ReplaceAll(url, "+", "%20"))
		checks = append(checks, start(func() error { return c.Ping(t.Context()) }))
	}
	s.awaitWaiting(4, "Lock")
	commit()
	for _, check := range checks {
		must(t, <-check)
	}
}

// The SQL in an error is all that an administrator needs to run.
func TestErrorHasTheSQL(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(s *store, role string){
		"no schema":           func(s *store, _ string) { s.exec("DROP SCHEMA " + s.schema) },
		"no tables":           func(s *store, role string) { s.exec("GRANT USAGE ON SCHEMA " + s.schema + " TO " + role) },
		"one table is absent": func(s *store, _ string) { s.exec(createSQL + "DROP TABLE public.distlock_marks") },
		"no use of the schema": func(s *store, role string) {
			s.exec(createSQL + "GRANT ALL ON ALL TABLES IN SCHEMA " + s.schema + " TO " + role)
		},
		"no right to delete": func(s *store, role string) {
			s.exec(createSQL + "GRANT USAGE ON SCHEMA " + s.schema + " TO " + role + "; GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA " + s.schema + " TO " + role)
		},
	} {
		s := newStore(t)
		role, url := s.newRole()
		prepare(s, role)
		c := client(t, url)
		_, err := c.Lock(t.Context(), "x")
		if !task.IsPermanent(err) {
			t.Fatalf("%s: %v, want a permanent error", name, err)
		}
		_, sql, _ := strings.Cut(err.Error(), "run:")
		s.exec(sql)
		if err := cycle(t.Context(), c); err != nil {
			t.Errorf("%s: after %s\n%v", name, sql, err)
		}
	}
}

func TestNewTablesArePrivate(t *testing.T) {
	t.Parallel()
	for name, create := range map[string]func(*store){
		"Client":    func(s *store) { must(t, client(t, s.url()).Ping(t.Context())) },
		"CreateSQL": func(s *store) { s.exec(CreateSQL(s.schema)) },
	} {
		s := newStore(t)
		s.exec("DO 'BEGIN CREATE ROLE anon; CREATE ROLE authenticated; EXCEPTION WHEN duplicate_object THEN END'")
		service, _ := s.newRole()
		s.exec("ALTER DEFAULT PRIVILEGES IN SCHEMA " + s.schema + " GRANT ALL ON TABLES TO PUBLIC, anon, authenticated, " + service)
		s.exec(createSQL + "DROP TABLE public.distlock_locks, public.distlock_marks")
		create(s)
		for role, want := range map[string]int{"public": 1, "anon": 1, "authenticated": 1, service: 3} {
			open := s.exec("SELECT FROM pg_class WHERE relnamespace = $1::text::regnamespace AND relkind = 'r' AND has_table_privilege($2, oid, 'SELECT, DELETE')", s.schema, role)
			if open != want {
				t.Errorf("%s: %d tables are open to %s, want %d", name, open, role, want)
			}
		}
	}
}

// The trigger stands for another client, which creates its tables at the same moment.
func TestCreateLeavesOtherSchemasAlone(t *testing.T) {
	t.Parallel()
	url, exec := newStore(t).newDatabase()
	exec(`CREATE SCHEMA other;
		CREATE FUNCTION rival() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
			IF to_regclass('other.distlock_locks') IS NULL THEN CREATE TABLE other.distlock_locks (); GRANT SELECT ON other.distlock_locks TO PUBLIC; END IF;
		END $$;
		CREATE EVENT TRIGGER rival ON ddl_command_end WHEN TAG IN ('CREATE TABLE') EXECUTE FUNCTION rival()`)
	must(t, client(t, url).Ping(t.Context()))
	exec(`DO $$ BEGIN ASSERT has_table_privilege('public', 'other.distlock_locks', 'SELECT'); END $$`)
}

func TestCreateHasALockTimeout(t *testing.T) {
	t.Parallel()
	url, exec := newStore(t).newDatabase()
	exec(`CREATE FUNCTION guard() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN ASSERT current_setting('lock_timeout') <> '0'; END $$;
		CREATE EVENT TRIGGER guard ON ddl_command_start EXECUTE FUNCTION guard()`)
	must(t, client(t, url).Ping(t.Context()))
}
