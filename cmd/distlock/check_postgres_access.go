package main

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"example.com/distlock/internal/admin"
)

// This file finds out who else can reach the tables: other roles, and the subscribers of publications.

// writersSQL finds the roles that were granted a right to change the tables, except the owner and this role.
//
// A role is a service if it can log in, or if an ordinary login inherits its rights. Any other is there to be switched
// to, as an HTTP API does for its visitors. The owner and administrators are often members of those too, so they do not count.
const writersSQL = `
	WITH writers AS (
		SELECT DISTINCT r.rolname AS name, coalesce(pg_has_role(r.oid, 'USAGE'), false) AS mine,
			has_schema_privilege(coalesce(r.rolname, 'public'), relnamespace, 'USAGE') AS reaches,
			EXISTS (SELECT FROM pg_roles l WHERE l.rolcanlogin AND (l.oid = r.oid OR pg_has_role(l.oid, r.oid, 'USAGE')
				AND l.oid <> relowner AND NOT l.rolsuper AND (NOT l.rolcreaterole OR l.rolname = current_user))) AS service
		FROM ours, aclexplode(relacl) a LEFT JOIN pg_roles r ON r.oid = a.grantee
		WHERE a.privilege_type IN ('INSERT', 'UPDATE', 'DELETE', 'TRUNCATE', 'TRIGGER')
			AND a.grantee <> relowner AND r.rolname IS DISTINCT FROM current_user)
	SELECT current_user AS role, (parse_ident($1))[1] AS schema, array_agg(relname ORDER BY relname) AS tables,
		bool_and(pg_has_role(relowner, 'USAGE')) AS owner,
		ARRAY(SELECT DISTINCT name FROM writers WHERE reaches AND NOT service ORDER BY 1) AS strangers,
		ARRAY(SELECT DISTINCT name FROM writers WHERE service AND NOT mine OR name IS NULL AND NOT reaches ORDER BY 1) AS others
	FROM ours HAVING count(*) > 0`

type writers struct {
	Role, Schema      sqlName
	Tables            []sqlName
	Owner             bool // Role needs no grant
	Strangers, Others []sqlName
}

func (w writers) judge(topic string) admin.Finding {
	switch {
	case len(w.Strangers) > 0:
		tables, strangers := joinNames(w.Schema.String()+".", w.Tables), joinNames("", w.Strangers)
		statements := []string{"REVOKE ALL ON " + tables + " FROM " + strangers}
		if !w.Owner { // its rights may come from PUBLIC
			statements = append([]string{fmt.Sprintf("GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %s", tables, w.Role)}, statements...)
		}
		return admin.Warning.Finding(topic, "the tables are open to %s; whoever acts in such a role can free or block any lock, and mark jobs as done", strangers).
			WithFix("first give each other service that takes locks a grant of its own, or it loses them; as the tables' owner, %s", runAll(statements, nil))
	case len(w.Others) > 0:
		return admin.Note.Finding(topic, "the right to change the tables is also granted to %s", joinNames("", w.Others)).
			WithFix("revoke it from roles that take no locks")
	}
	return admin.OK.Finding(topic, "no grant opens the tables to others than their owner, this role and its groups; grants on columns and the members of pg_write_all_data were not checked")
}

const publicationsSQL = `
	SELECT array_agg(DISTINCT pubname) AS names FROM pg_publication_tables
	WHERE schemaname = (parse_ident($1))[1] AND tablename IN (SELECT relname FROM ours) HAVING count(*) > 0`

type publications struct{ Names []sqlName }

// judge gives no warning, since the subscribers may have the tables.
func (p publications) judge(topic string) admin.Finding {
	return admin.Unknown.Finding(topic, "distlock's tables are published by %s, so a subscriber that lacks them stops replicating your own tables too; "+
		"the server does not say what its subscribers have", joinNames("", p.Names)).
		WithFix("check that each subscriber has the tables, or else create them there; subscribers must take no locks in those tables; see docs/deploying/postgres.md#logical-replication")
}

const allowPublicationFix = "make sure that each subscriber has the tables or needs none, and then add allow_publication=true to the URL"

// mayStopSubscribers reports whether a lock would write the first row of published tables, without the URL's consent.
// A migration may have created them only here, and a subscriber stops at the first row of a table that it lacks.
func mayStopSubscribers(ctx context.Context, d postgresDriver) (bool, error) {
	if published, _ := askPostgres[publications](ctx, d, publicationsSQL); len(published) == 0 {
		return false, ctx.Err() // the audit reports a view that the role may not read
	}
	conn, schema, err := d.Borrow(ctx)
	if err != nil {
		return false, err
	}
	defer conn.Release()
	config, err := pgconn.ParseConfig(conn.Conn().Config().ConnString()) // the driver's own copy lacks the parameter
	if err == nil {
		if allowed, _ := strconv.ParseBool(config.RuntimeParams["allow_publication"]); allowed {
			return false, nil
		}
	}
	var unused bool
	err = conn.QueryRow(ctx, "SELECT NOT EXISTS (SELECT FROM "+schema+".distlock_buckets)").Scan(&unused)
	return unused, err
}

// An sqlName is an identifier from the server. The empty one stands for all roles.
type sqlName string

var unusualInName = regexp.MustCompile(`[^\w-]`)

// String quotes n for SQL. It escapes unusual characters, since a report would change white space and control
// characters, and a backquote would end the statement of a fix.
func (n sqlName) String() string {
	switch name := string(n); {
	case name == "":
		return "PUBLIC"
	case unusualInName.MatchString(name):
		return `U&"` + unusualInName.ReplaceAllStringFunc(name, func(c string) string { return fmt.Sprintf(`\+%06X`, []rune(c)[0]) }) + `"`
	default:
		return `"` + name + `"`
	}
}

// joinNames returns a list for SQL, with prefix before each name.
func joinNames(prefix string, names []sqlName) string {
	quoted := make([]string, len(names))
	for i, n := range names {
		quoted[i] = prefix + n.String()
	}
	return strings.Join(quoted, ", ")
}
