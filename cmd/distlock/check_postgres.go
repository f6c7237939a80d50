package main

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/optional"
)

// A postgresAudit judges a PostgreSQL server. Its queries need no rights.
type postgresAudit struct {
	d        postgresDriver
	tables   int // before the trial
	replicas []admin.Finding
}

// beginPostgresAudit reads what must be known before the first write.
func beginPostgresAudit(ctx context.Context, d postgresDriver) (*postgresAudit, error) {
	tables, err := countTables(ctx, d)
	if err != nil {
		return nil, err
	}
	quarantined := optional.QuarantineOf(d).Length > 0
	judge := func(r replication, topic string) admin.Finding { return r.judge(topic, quarantined) }
	return &postgresAudit{d, tables, judgeRows(ctx, d, "replicas", replicationSQL, judge)}, nil
}

// blocked reports whether commits wait for a standby. A trial would then leave sessions that wait at the server.
func (a *postgresAudit) blocked() bool { return a.replicas[0].Level == admin.Failure }

// Audit implements admin.Auditor.
func (a *postgresAudit) Audit(ctx context.Context, _ time.Duration) []admin.Finding {
	ctx, cancel := context.WithTimeout(ctx, admin.AnswerTimeout)
	defer cancel()
	var created []admin.Finding
	if a.tables < allTables && !a.blocked() {
		created = judgeRows(ctx, a.d, "tables", newTablesSQL, newTables.judge)
	}
	return slices.Concat(created,
		judgeRows(ctx, a.d, "version", versionSQL, postgresVersion.judge),
		judgeRows(ctx, a.d, "persistence", durabilitySQL, durability.judge),
		a.replicas,
		judgeRows(ctx, a.d, "publication", publicationsSQL, publications.judge),
		judgeRows(ctx, a.d, "access", writersSQL, writers.judge),
		judgeRows(ctx, a.d, "autovacuum", autovacuumSQL, autovacuum.judge),
		judgeRows(ctx, a.d, "snapshots", horizonSQL, horizon.judge),
		judgeRows(ctx, a.d, "connections", connectionsSQL, connections.judge))
}

// judgeRows returns a finding for each row of a query. Each topic has its own query, since an administrator can
// revoke the right to read a view.
func judgeRows[Row any](ctx context.Context, d postgresDriver, topic, query string, judge func(Row, string) admin.Finding) (findings []admin.Finding) {
	rows, err := askPostgres[Row](ctx, d, query)
	if err != nil {
		return []admin.Finding{admin.Unknown.Finding(topic, "the server does not say: %v", err).WithFix("run distlock check as an administrator")}
	}
	for _, row := range rows {
		findings = append(findings, judge(row, topic))
	}
	return findings
}

const reloadSettings = "`SELECT pg_reload_conf()`"

const newTablesSQL = `SELECT current_user AS role, current_database() AS database, $1::text AS schema`

type newTables struct{ Role, Database, Schema string }

func (t newTables) judge(topic string) admin.Finding {
	return admin.Note.Finding(topic, "check has created the missing tables in the schema %s of the database %q, so they belong to the role %q", t.Schema, t.Database, t.Role).
		WithFix("if your services have another role, run check with their URL, which prints the GRANT that they need")
}

const versionSQL = `SELECT version() AS banner`

type postgresVersion struct{ Banner string }

func (v postgresVersion) judge(topic string) admin.Finding {
	// Products that are derived from PostgreSQL add their name to its banner.
	m := regexp.MustCompile(`^PostgreSQL (\d+)[\w.]*`).FindStringSubmatch(v.Banner)
	switch {
	case m == nil, regexp.MustCompile(`-YB-|Redshift|Greenplum|Materialize|RisingWave`).MatchString(v.Banner):
		return admin.Warning.Finding(topic, "the server is not PostgreSQL, so nothing is promised, not even a single holder: %.100s", v.Banner).
			WithFix("use PostgreSQL")
	case m[1] != "15" && m[1] != "18":
		return admin.Note.Finding(topic, "%.40s; only versions 15 and 18 are tested", m[0]).WithFix("run `distlock check -conformance`")
	}
	return admin.OK.Finding(topic, "%.40s", m[0])
}

// synchronous_commit does not matter, since the driver turns it on for its transactions.
const durabilitySQL = `
	SELECT current_setting('fsync')::bool AS fsync,
		ARRAY(SELECT format('ALTER TABLE %s.%s SET LOGGED', schema, relname) FROM ours WHERE relpersistence = 'u' ORDER BY 1) AS fixes`

type durability struct {
	Fsync bool
	Fixes []string // one for each unlogged table
}

func (d durability) judge(topic string) admin.Finding {
	var causes []string
	var price string
	if len(d.Fixes) > 0 {
		causes = append(causes, "a crash or a failover empties the unlogged tables")
		price += "; a publication of all tables or of their schema then covers them, so first create them on its subscribers"
	}
	if !d.Fsync {
		causes = append(causes, "fsync is off, so a power failure can lose commits")
		price += "; fsync slows all commits on this server"
	}
	if causes == nil {
		return admin.OK.Finding(topic, "fsync is on and the tables are logged, so locks outlast a crash")
	}
	return admin.Warning.Finding(topic, "%s; held locks then get a second holder, and finished jobs run again", strings.Join(causes, ", and ")).
		WithFix("%s%s", runAll(d.Fixes, map[string]bool{"fsync": d.Fsync}), price)
}

// runAll returns a fix that runs statements, and turns on the settings that are off.
func runAll(statements []string, settings map[string]bool) string {
	var steps []string
	for name, on := range settings {
		if !on {
			steps = append(steps, "`ALTER SYSTEM SET "+name+" = on`")
		}
	}
	if slices.Sort(steps); steps != nil {
		steps = append(steps, reloadSettings)
	}
	for _, s := range statements {
		steps = append(steps, "`"+s+"`")
	}
	return "run " + strings.Join(steps, ", then ")
}

// An ordinary role sees only the name of a receiver of the log. Unlike a standby, a logical one is connected to a database.
const replicationSQL = `
	SELECT current_setting('synchronous_standby_names') AS names, ARRAY(
		SELECT json_build_object('name', r.application_name, 'state', r.sync_state,
			'standby', a.datid IS NULL AND r.application_name NOT IN ('pg_basebackup', 'pg_receivewal'))
		FROM pg_stat_replication r JOIN pg_stat_activity a USING (pid) ORDER BY r.application_name) AS receivers`

type replication struct {
	Names     string
	Receivers []struct {
		Name    string
		State   string // empty if the role may not see it
		Standby bool
	}
}

// synchronous parses synchronous_standby_names. It returns how many receivers must confirm a commit, and
// which may. Names are in lower case.
func (r replication) synchronous() (needed int, names []string) {
	list := strings.ToLower(strings.TrimSpace(r.Names))
	if list == "" {
		return 0, nil
	}
	needed = 1
	if m := regexp.MustCompile(`(?s)^(?:any|first)?\s*(\d+)\s*\((.*)\)$`).FindStringSubmatch(list); m != nil {
		needed, _ = strconv.Atoi(m[1]) // the server has checked it
		list = m[2]
	}
	for _, m := range regexp.MustCompile(`"((?:[^"]|"")*)"|([^\s,]+)`).FindAllStringSubmatch(list, -1) {
		names = append(names, strings.ReplaceAll(m[1], `""`, `"`)+m[2])
	}
	return needed, names
}

// standbyNames returns an SQL string for synchronous_standby_names. A * would also match receivers that cannot be
// promoted. It escapes unusual characters for the same reasons as [sqlName.String].
func (r replication) standbyNames() string {
	unusual := regexp.MustCompile(`[^\w"./-]`) // the server allows only ASCII
	var names []string
	for _, s := range r.Receivers {
		if s.Standby {
			quoted := `"` + strings.ReplaceAll(s.Name, `"`, `""`) + `"`
			names = append(names, unusual.ReplaceAllStringFunc(quoted, func(c string) string { return fmt.Sprintf(`\x%x`, c) }))
		}
	}
	list := "'" + strings.Join(slices.Compact(names), ", ") + "'"
	if strings.Contains(list, `\`) {
		return "E" + list
	}
	return list
}

func (r replication) judge(topic string, quarantined bool) admin.Finding {
	needed, names := r.synchronous()
	var confirming, hidden, others, nonStandbys []string
	for _, s := range r.Receivers {
		name, named := strconv.Quote(s.Name), slices.Contains(names, "*") || slices.Contains(names, strings.ToLower(s.Name))
		if named && !s.Standby && s.State != "async" && s.Name != "pg_basebackup" { // a backup confirms nothing
			nonStandbys = append(nonStandbys, name)
		}
		switch {
		case s.State == "sync", s.State == "quorum":
			confirming = append(confirming, name)
		case s.State == "" && named:
			hidden = append(hidden, name)
		case s.Standby && s.State == "potential":
			others = append(others, name+" (only potential)")
		case s.Standby:
			others = append(others, name+" (asynchronous)")
		}
	}
	const safe = "a failover keeps all locks and marks only if it promotes a standby that has confirmed the last commit, and stops the old primary"
	var lagging string
	if others != nil {
		lagging = "; do not promote " + strings.Join(others, " or ")
	}
	switch connected := len(confirming) + len(hidden); {
	case needed == 0 && others == nil:
		return admin.Note.Finding(topic, "no standby is connected, so nothing replaces the server when it fails").WithFix("add a synchronous standby; while it is away, locks stop, and all other writes hang too unless their synchronous_commit is local")
	case needed == 0:
		level, locks := admin.Note, "the quarantine protects locks"
		if !quarantined {
			level, locks = admin.Warning, "locks can get a second holder, since the URL has quarantine=0"
		}
		return level.Finding(topic, "replication to %s is asynchronous, so a failover can lose the latest holds and marks, and finished jobs run again; %s",
			count(len(others), "standby server"), locks).
			WithFix("a synchronous standby has a price: all writes on this server, your application's too, wait for it and hang while it is away; "+
				"to spare them, first run `ALTER SYSTEM SET synchronous_commit = local` (unless it is off) and %s, and check that no role, database or session turns it on; "+
				"then run `ALTER SYSTEM SET synchronous_standby_names = %s` and %[1]s; "+
				"distlock turns synchronous_commit on for itself, so only locks stop while no standby is connected", reloadSettings, r.standbyNames())
	case connected < needed:
		return admin.Failure.Finding(topic, "synchronous_standby_names is '%s', so %d must confirm each commit, but %d can; no lock is granted or renewed", r.Names, needed, connected).
			WithFix("connect the missing standbys under these names; or make sure that none of them has been promoted, and then change synchronous_standby_names")
	case nonStandbys != nil:
		return admin.Warning.Finding(topic, "synchronous_standby_names is '%s', so a receiver that is no standby (%s) can confirm commits; "+
			"a promoted standby may then lack the latest locks and marks", r.Names, strings.Join(nonStandbys, ", ")).
			WithFix("list only standbys in synchronous_standby_names, each by an application_name that no other receiver has; commits then hang while they are away")
	case hidden != nil:
		return admin.Unknown.Finding(topic, "synchronous_standby_names is '%s', but the role may not see the state of %s; %s%s", r.Names, strings.Join(hidden, ", "), safe, lagging).
			WithFix("as a member of pg_monitor, run `SELECT application_name, sync_state FROM pg_stat_replication`")
	}
	return admin.Note.Finding(topic, "%d of the synchronous standbys (%s) must confirm each grant and renewal; %s%s", needed, strings.Join(confirming, ", "), safe, lagging)
}

const autovacuumSQL = `
	SELECT current_setting('autovacuum')::bool AS on, current_setting('track_counts')::bool AS counts, ARRAY(
		SELECT format('ALTER TABLE %s.%s RESET (autovacuum_enabled)', schema, relname) FROM ours, pg_options_to_table(reloptions)
		WHERE CASE option_name WHEN 'autovacuum_enabled' THEN NOT option_value::bool END ORDER BY 1) AS fixes`

type autovacuum struct {
	On, Counts bool
	Fixes      []string // one for each table that has turned it off
}

func (v autovacuum) judge(topic string) admin.Finding {
	if v.On && v.Counts && len(v.Fixes) == 0 {
		return admin.OK.Finding(topic, "is on")
	}
	var price string
	if !v.On || !v.Counts {
		price = "; autovacuum then also catches up on all other tables, which loads the server"
	}
	return admin.Warning.Finding(topic, "does not clean all of distlock's tables, so dead rows pile up and locks get ever slower").
		WithFix("%s%s", runAll(v.Fixes, map[string]bool{"autovacuum": v.On, "track_counts": v.Counts}), price)
}

// horizonSQL finds what holds back the removal of dead rows. A snapshot counts only in this database, or if a standby
// reports it. A transaction that has written counts everywhere, since each new snapshot goes back to it. VACUUM ignores
// other vacuums. The age is in transactions, since an ordinary role cannot see when another's has begun.
const horizonSQL = `
	SELECT * FROM (
		SELECT greatest(age(backend_xid), CASE WHEN datid IS NULL OR datname = current_database() THEN age(backend_xmin) END) AS age,
			format('%s with pid %s', CASE WHEN datid IS NULL THEN 'the standby' ELSE 'the session' END, pid) AS holder,
			CASE WHEN datid IS NULL THEN 'end the oldest query on that standby, or turn off its hot_standby_feedback, after which it may cancel long queries'
				ELSE 'end its transaction, if need be with pg_terminate_backend, which rolls back its work' END AS fix
		FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
		UNION ALL
		SELECT age(transaction), format('the prepared transaction %L', gid), format('let its transaction manager commit it or roll it back, in the database %I', database)
		FROM pg_prepared_xacts
		UNION ALL
		SELECT age(xmin), format('the replication slot %s', slot_name), 'end the oldest query on its standby, or drop the slot if that is gone for good'
		FROM pg_replication_slots
		UNION ALL
		SELECT 0, '', ''
	) holders WHERE age IS NOT NULL ORDER BY age DESC, holder LIMIT 1`

type horizon struct {
	Age         int
	Holder, Fix string
}

func (h horizon) judge(topic string) admin.Finding {
	level := admin.Note
	switch {
	case h.Age < 10_000:
		return admin.OK.Finding(topic, "the oldest is %s old, so dead rows can be removed", count(h.Age, "transaction"))
	case h.Age >= 1_000_000:
		level = admin.Warning
	}
	return level.Finding(topic, "%s keeps the dead rows of the last %d transactions, so busy locks get ever slower", h.Holder, h.Age).
		WithFix("%s", h.Fix)
}

// connectionsSQL finds the limit with the least room. An ordinary role cannot see the type of another's session.
const connectionsSQL = `
	WITH clients AS (
		SELECT datname, usename FROM pg_stat_activity
		WHERE datid IS NOT NULL AND usesysid IS NOT NULL AND coalesce(backend_type, 'client backend') = 'client backend')
	SELECT * FROM (
		SELECT 'max_connections' AS setting, (SELECT count(*) FROM clients) AS used, current_setting('max_connections')::int
			- current_setting('superuser_reserved_connections')::int - coalesce(current_setting('reserved_connections', true)::int, 0) AS allowed
		UNION ALL
		SELECT 'the CONNECTION LIMIT of the role', (SELECT count(*) FROM clients WHERE usename = session_user), rolconnlimit
		FROM pg_roles WHERE rolname = session_user AND NOT rolsuper
		UNION ALL
		SELECT 'the CONNECTION LIMIT of the database', (SELECT count(*) FROM clients WHERE datname = current_database()), datconnlimit
		FROM pg_database WHERE datname = current_database()
	) limits WHERE allowed >= 0 ORDER BY allowed - used LIMIT 1`

type connections struct {
	Setting       string
	Used, Allowed int
}

func (c connections) judge(topic string) admin.Finding {
	const perClient = 4 // the default of pool_max_conns
	text := fmt.Sprintf("%d in use, of %d that %s leaves for clients", c.Used, c.Allowed, c.Setting)
	if c.Allowed-c.Used < max(perClient, c.Allowed/10) {
		raise := c.Setting
		if raise == "max_connections" {
			raise += ", which takes a restart, first of the standbys"
		}
		return admin.Warning.Finding(topic, "%s; a Client that cannot reconnect loses its locks", text).
			WithFix("raise %s, or let the clients share connections through PgBouncer", raise)
	}
	return admin.OK.Finding(topic, "%s", text)
}
