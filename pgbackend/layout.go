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

// CreateSQL returns the statements that create the tables in a schema, or in public if that is empty. Put them into a
// migration if the program's role may not create tables. That role needs SELECT, INSERT, UPDATE and DELETE on them.
func CreateSQL(schema string) string { return inSchema(createSQL, quote(cmp.Or(schema, "public"))) }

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
	SELECT current_user, current_database(), count(DISTINCT c.oid) = 3,
		coalesce(bool_and(has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, privilege)), false)
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace, unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) privilege
	WHERE n.nspname = (parse_ident($1))[1] AND c.relname IN ('distlock_locks', 'distlock_buckets', 'distlock_marks')`

type access struct {
	Role, Database string
	Exist, Allowed bool
}

const grantSQL = "GRANT SELECT, INSERT, UPDATE, DELETE ON public.distlock_locks, public.distlock_buckets, public.distlock_marks"

// setUp creates the tables if they are missing, and checks that the role may use them.
func (db *database) setUp(ctx context.Context) error {
	create := inSchema(createSQL, db.schema)
	var notCreated error
	a, err := queryRow[access](ctx, db, accessSQL, db.schema)
	if err == nil && !a.Exist {
		// IF NOT EXISTS alone fails if two clients start at once. It also fails if another role was first, so look again.
		notCreated = db.execScript(ctx, "SELECT pg_advisory_xact_lock(hashtext('distlock_locks'));"+create)
		a, err = queryRow[access](ctx, db, accessSQL, db.schema)
	}
	grant := fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s;\n%s TO %[2]s;", db.schema, quote(a.Role), inSchema(grantSQL, db.schema))
	switch {
	case err != nil, a.Exist && a.Allowed:
		return err
	case a.Exist:
		err = fmt.Errorf("the role may not use the tables in the database %q; let an administrator run:\n%s", a.Database, grant)
	case misconfigured(notCreated):
		err = fmt.Errorf("cannot create the tables in the database %q: %w; let an administrator run:\nCREATE SCHEMA IF NOT EXISTS %s;\n%s%s",
			a.Database, notCreated, db.schema, create, grant)
	default:
		return cmp.Or(notCreated, errors.New("the tables were dropped just after they were created"))
	}
	return &driver.PermanentError{Err: err}
}
