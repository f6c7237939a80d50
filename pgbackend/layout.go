package pgbackend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"example.com/distlock/driver"
)

// Prefixes, names and metadata are bytea: they may contain a NUL, and must not depend on an encoding or a collation.
// The expiry of a lock is in no index, and pages keep some room, so that a renewal can stay within its page.
const createSQL = `CREATE TABLE IF NOT EXISTS public.distlock_locks (
	prefix   bytea       NOT NULL,
	name     bytea       NOT NULL,
	owner    text        NOT NULL,
	number   bigint      NOT NULL,
	metadata bytea       NOT NULL,
	acquired timestamptz NOT NULL,
	expires  timestamptz NOT NULL,
	PRIMARY KEY (prefix, name)
) WITH (fillfactor = 70, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);
CREATE TABLE IF NOT EXISTS public.distlock_buckets (
	bucket     integer PRIMARY KEY,
	number     bigint  NOT NULL,
	aborted    text[]  NOT NULL DEFAULT '{}',
	aborted_at timestamptz
) WITH (fillfactor = 30);
CREATE TABLE IF NOT EXISTS public.distlock_marks (
	prefix   bytea       NOT NULL,
	name     bytea       NOT NULL,
	metadata bytea       NOT NULL,
	expires  timestamptz NOT NULL,
	PRIMARY KEY (prefix, name)
);
CREATE INDEX IF NOT EXISTS distlock_marks_expires ON public.distlock_marks (expires);
`

// privateSQL runs the statements in place of the first %s, for the schema in the second.
// Default privileges may open new tables to all roles, or to those of an HTTP API, as on Supabase. It takes those
// rights away, but only from the tables that it has created.
const privateSQL = `
DECLARE
	old oid[] := ARRAY(SELECT oid FROM pg_class WHERE relname IN ('distlock_locks', 'distlock_buckets', 'distlock_marks'));
	revocation text;
BEGIN
%s
FOR revocation IN
	SELECT DISTINCT format('REVOKE ALL ON %%s FROM %%s', c.oid::regclass, coalesce(rolname, 'PUBLIC'))
	FROM pg_class c, aclexplode(relacl) a LEFT JOIN pg_roles r ON r.oid = grantee
	WHERE relname IN ('distlock_locks', 'distlock_buckets', 'distlock_marks') AND c.oid <> ALL (old)
		AND relnamespace = E'%s'::regnamespace AND grantee <> relowner AND (grantee = 0 OR rolname IN ('anon', 'authenticated'))
LOOP EXECUTE revocation; END LOOP;
END `

// createIn returns the statement that creates the tables in a quoted schema.
func createIn(schema string) string {
	tag := "$$"
	for strings.Contains(schema, tag) {
		tag = "$x" + tag[1:]
	}
	escaped := strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(schema)
	return "DO " + tag + fmt.Sprintf(privateSQL, strings.TrimSpace(inSchema(createSQL, schema)), escaped) + tag + ";\n"
}

// CreateSQL returns the statement that creates the tables in a schema, or in public if that is empty. Put it into a
// migration if the program's role may not create tables. That role needs SELECT, INSERT, UPDATE and DELETE on them.
// If a publication will cover the tables, run the statement on its subscribers first. Subscribers must take no locks
// in those tables.
func CreateSQL(schema string) string { return createIn(quote(cmp.Or(schema, "public"))) }

// inSchema rewrites a statement of this package for a quoted schema.
func inSchema(sql, schema string) string { return strings.ReplaceAll(sql, "public.", schema+".") }

func quote(name string) string { return pgx.Identifier{name}.Sanitize() }

// bucket returns the row of distlock_buckets that gives the lock its numbers. A row for each name could never be
// deleted, and one for all names would make each grant wait for the commit of the last.
func (l *lock) bucket() int {
	return int(crc32.ChecksumIEEE(slices.Concat(l.b.prefix, []byte{0}, l.name)) % 1024)
}

// The catalog shows a table even to a role that may not use its schema.
const accessSQL = `
	SELECT session_user, current_user, current_database(), current_setting('search_path'), count(DISTINCT c.oid) = 3,
		coalesce(bool_and(has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, privilege)), false)
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace, unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) privilege
	WHERE n.nspname = (parse_ident($1))[1] AND c.relname IN ('distlock_locks', 'distlock_buckets', 'distlock_marks')`

type access struct {
	Login, Role, Database, Path string
	Exist, Allowed              bool
}

const grantSQL = "GRANT SELECT, INSERT, UPDATE, DELETE ON public.distlock_locks, public.distlock_buckets, public.distlock_marks"

// beforeCreateSQL makes clients take turns, since IF NOT EXISTS fails if two start at once. Without the timeout, a
// blocked client would occupy a connection of the server, and block whoever asks for the same locks after it.
const beforeCreateSQL = "SELECT set_config('lock_timeout', '5s', true); SELECT pg_advisory_xact_lock(hashtext('distlock_locks'));"

func (db *database) createTables(ctx context.Context, allowPublication bool) error {
	if !allowPublication {
		if err := db.checkUnpublished(ctx); err != nil {
			return err
		}
	}
	return db.execScript(ctx, beforeCreateSQL+createIn(db.schema))
}

// firstAccess saves a round trip, since a look is due anyway.
func (db *database) firstAccess(ctx context.Context) (access, error) {
	if db.quarantine.Length > 0 {
		s, err := db.look(ctx, request{}.paced())
		if err == nil {
			err = db.checkRelated(s.server)
		}
		if err != nil {
			return access{}, err
		}
		if s.failed == nil {
			return s.access, nil
		}
	}
	return queryRow[access](ctx, db, accessSQL, db.schema)
}

// setUp creates the tables if they are missing, and checks that the role may use them.
func (db *database) setUp(ctx context.Context, allowPublication bool) error {
	var notCreated error
	a, err := db.firstAccess(ctx)
	if err == nil {
		err = db.checkSearchPath(ctx, a.Path)
	}
	if err == nil && !a.Exist {
		notCreated = db.createTables(ctx, allowPublication) // fails if another role was first, so look again
		a, err = queryRow[access](ctx, db, accessSQL, db.schema)
	}
	create := fmt.Sprintf("CREATE SCHEMA IF NOT EXISTS %s;\n%s", db.schema, createIn(db.schema))
	grant := fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s;\n%s TO %[2]s;", db.schema, quote(a.Role), inSchema(grantSQL, db.schema))
	switch {
	case err != nil, a.Exist && a.Allowed:
		return err
	case a.Exist:
		err = fmt.Errorf("the role may not use the tables in the database %q; let an administrator run:\n%s", a.Database, grant)
	case errors.As(notCreated, new(publishedError)):
		err = fmt.Errorf("will not create the tables in the database %q: %w; subscribers must take no locks in those tables; "+
			"if all subscribers have the tables or need none, add allow_publication=true to the URL, or set Options.AllowPublication; "+
			"otherwise let an administrator run:\n"+
			"/* First on each subscriber, and then in this database: */\n%s/* Only in this database: */\n%s", a.Database, notCreated, create, grant)
	case misconfigured(notCreated):
		err = fmt.Errorf("cannot create the tables in the database %q: %w; if the database and the schema are the right ones, let an administrator run:\n%s%s", a.Database, notCreated, create, grant)
	default:
		return cmp.Or(notCreated, errors.New("the tables were dropped just after they were created"))
	}
	if a.Login != a.Role {
		err = fmt.Errorf("the login %q acts as %q; if another client of a pooler has left that SET ROLE, use a separate login; otherwise: %w", a.Login, a.Role, err)
	}
	return &driver.PermanentError{Err: err}
}
