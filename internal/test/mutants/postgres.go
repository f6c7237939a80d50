package main

var postgres = []mutant{
	{
		name: "postgres/no-second-look",
		bug:  "Acquire trusts what it saw before it waited for the lock's row.",
		pkg:  "./pgbackend", test: "TestAcquireMeetsARenewal",
		edits: []edit{{file: "pgbackend/lock.go", old: `WHERE l.owner = excluded.owner OR l.expires <= clock_timestamp()`, new: ``}},
	},
	{
		name: "postgres/number-without-clock",
		bug:  "A number comes only from the counter, which a failover can lose.",
		pkg:  "./pgbackend", test: "TestNumbers",
		edits: []edit{{file: "pgbackend/lock.go", old: `extract(epoch FROM clock_timestamp()) * 100000`, new: `1`}},
	},
	{
		name: "postgres/number-without-counter",
		bug:  "A number comes only from the clock, which can step back.",
		pkg:  "./pgbackend", test: "TestNumbers",
		edits: []edit{{file: "pgbackend/lock.go", old: `greatest(b.number + 1, excluded.number)`, new: `excluded.number`}},
	},
	{
		name: "postgres/late-copy-renumbers",
		bug:  "A late copy of Acquire gives the holder's row another number.",
		pkg:  "./pgbackend", test: "TestLateCopyKeepsTheNumber",
		edits: []edit{{file: "pgbackend/lock.go", old: `THEN l.number`, new: `THEN excluded.number`}},
	},
	{
		name: "postgres/refusal-writes",
		bug:  "Each refused poll writes its bucket.",
		pkg:  "./pgbackend", test: "TestRefusalWritesNothing",
		edits: []edit{{file: "pgbackend/lock.go", old: ` WHERE NOT EXISTS (SELECT FROM rival)`, new: ``}},
	},
	{
		name: "postgres/late-acquire",
		bug:  "An Acquire that arrives after the Release gets the lock.",
		pkg:  "./pgbackend", test: "TestLateAcquire",
		edits: []edit{{file: "pgbackend/lock.go", old: `WHERE $3 <> ALL (b.aborted)`, new: ``}},
	},
	{
		name: "postgres/release-any-owner",
		bug:  "Release does not compare the owner.",
		pkg:  "./pgbackend", test: "TestConformance/driver/release-checks-the-owner",
		edits: []edit{{file: "pgbackend/lock.go", old: `AND owner = $3 RETURNING`, new: `AND $3 <> '' RETURNING`}},
	},
	{
		name: "postgres/renew-waits-for-a-row",
		bug:  "One locked row holds up the renewal of all.",
		pkg:  "./pgbackend", test: "TestRenewAll",
		edits: []edit{{file: "pgbackend/lock.go", old: `FOR UPDATE SKIP LOCKED`, new: `FOR UPDATE`}},
	},
	{
		name: "postgres/renewals-queue",
		bug:  "Renewals wait behind other requests.",
		pkg:  "./pgbackend", test: "TestRenewalsGoFirst",
		edits: []edit{{file: "pgbackend/conn.go", old: `o.MaxConns-1`, new: `o.MaxConns`}},
	},
	{
		name: "postgres/mark-without-row-lock",
		bug:  "The next owner can miss a mark that is being committed.",
		pkg:  "./pgbackend", test: "TestNextOwnerWaitsForAMark",
		edits: []edit{{file: "pgbackend/mark.go", old: ` FOR UPDATE`, new: ``}},
	},
	{
		name: "postgres/commit-not-durable",
		bug:  "Grants are not on disk if the server's default is synchronous_commit=off.",
		pkg:  "./pgbackend", test: "TestServerEvents/locks-outlast-connections",
		edits: []edit{{file: "pgbackend/query.go", old: `'synchronous_commit', 'on'`, new: `'synchronous_commit', 'off'`}},
	},
	{
		name: "postgres/unconfirmed-commit",
		bug:  "A commit that no standby has confirmed counts as a grant.",
		pkg:  "./pgbackend", test: "TestServerEvents/unconfirmed-commit",
		edits: []edit{{file: "pgbackend/conn.go", old: `"SyncRepWaitForLSN"`, new: `"none"`}},
	},
	{
		name: "postgres/reads-from-read-only",
		bug:  "Inspect reads from a server that is no longer the primary.",
		pkg:  "./pgbackend", test: "TestServerEvents/read-only",
		edits: []edit{{file: "pgbackend/query.go", old: `current_setting('transaction_read_only') = 'on'`, new: `false`}},
	},
	{
		name: "postgres/default-isolation",
		bug:  "Requests run at the database's level of isolation.",
		pkg:  "./pgbackend", test: "TestAcquireMeetsARenewal",
		edits: []edit{{file: "pgbackend/query.go", old: "\tbatch.Queue(readCommitted)\n", new: ``}},
	},
	{
		name: "postgres/broken-connections-stay",
		bug:  "A silent server keeps the places of the pool.",
		pkg:  "./pgbackend", test: "TestSilentServerFreesThePool",
		edits: []edit{{file: "pgbackend/conn.go", old: "\tcloseBrokenSoon(config)\n", new: ``}},
	},
	{
		name: "postgres/sweep-takes-live-locks",
		bug:  "The sweep deletes locks that have not expired.",
		pkg:  "./pgbackend", test: "TestSweep",
		edits: []edit{{file: "pgbackend/orphan.go", old: `distlock_locks WHERE expires < now()`, new: `distlock_locks`}},
	},
	{
		name: "postgres/prepares-behind-a-pooler",
		bug:  "Statements are prepared on a connection that a pooler shares.",
		pkg:  "./pgbackend", test: "TestPreparesOnlyWithoutAPooler",
		edits: []edit{{file: "pgbackend/query.go", old: `pid == conn.Conn().PgConn().PID()`, new: `pid != 0`}},
	},
	{
		name: "postgres/plan-scans-the-table",
		bug:  "A plan for an empty table scans it.",
		pkg:  "./pgbackend", test: "TestPlanOfAnEmptyTable",
		edits: []edit{{file: "pgbackend/query.go", old: `'enable_seqscan', 'off'`, new: `'enable_seqscan', 'on'`}},
	},
	{
		name: "postgres/marked-at-a-former-primary",
		bug:  "Marked believes a server that has not granted the lock.",
		pkg:  "./pgbackend", test: "TestMarkedNeedsTheGrant",
		edits: []edit{{file: "pgbackend/mark.go", old: ` && !reply.Granted`, new: ` && false`}},
	},
	{
		name: "postgres/late-copy-shortens",
		bug:  "A late copy of Acquire takes back a renewal.",
		pkg:  "./pgbackend", test: "TestLateCopyKeepsARenewal",
		edits: []edit{{file: "pgbackend/lock.go", old: `expires = clock_timestamp() + $6::interval`, new: `expires = excluded.expires`}},
	},
}
