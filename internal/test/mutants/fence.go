package main

var fence = []mutant{
	{
		name: "fence/sql-no-comparison",
		bug:  "A claim in SQL does not compare.",
		pkg:  "./fence", test: "TestSQLite/order",
		edits: []edit{{
			file: "fence/internal/sqlfence/postgres.go",
			old:  `WHERE (latest.generation, latest.token) <= (excluded.generation, excluded.token)`,
			new:  ``,
		}},
	},
	{
		name: "fence/sql-no-generation",
		bug:  "A claim in SQL ignores the generation.",
		pkg:  "./fence", test: "TestSQLite/order",
		edits: []edit{{
			file: "fence/internal/sqlfence/postgres.go",
			old:  `(latest.generation, latest.token) <= (excluded.generation, excluded.token)`,
			new:  `latest.token <= excluded.token`,
		}},
	},
	{
		name: "fence/sql-second-claim",
		bug:  "SQL refuses the same holder's second claim.",
		pkg:  "./fence", test: "TestSQLite/order",
		edits: []edit{{
			file: "fence/internal/sqlfence/postgres.go",
			old:  `latest.token) <= (`,
			new:  `latest.token) < (`,
		}},
	},
	{
		name: "fence/sql-row-not-locked",
		bug:  "Do does not lock the row until the end of its transaction.",
		pkg:  "./fence", test: "TestPostgres/pq,_read_committed/Do_claims_again",
		edits: []edit{{
			file: "fence/internal/sqlfence/sqlfence.go",
			old: `tx, err := begin(ctx, f, db, name, token)
	if err != nil {
		return err
	}
	defer tx.Rollback(ctx)
	if f.`,
			new: `tx, err := db.Begin(ctx)
	if err != nil {
		return err
	}
	defer tx.Rollback(ctx)
	if f.`,
		}},
	},
	{
		name: "fence/sql-goes-on",
		bug:  "A transaction goes on after a failed claim.",
		pkg:  "./fence", test: "TestSQLite/no_commit_without_a_claim",
		edits: []edit{{
			file: "fence/internal/sqlfence/sqlfence.go",
			old: `if err != nil {
		tx.Rollback(ctx)`,
			new: `if false {
		tx.Rollback(ctx)`,
		}},
	},
	{
		name: "fence/redis-not-watched",
		bug:  "The claim in Redis is not watched.",
		pkg:  "./fence/redisfence", test: "TestClaimForEachWrite",
		edits: []edit{{
			file: "fence/redisfence/redisfence.go",
			old:  `tx.Watch(ctx, key)`,
			new:  `tx.Watch(ctx, key+":other")`,
		}},
	},
	{
		name: "fence/redis-watched-early",
		bug:  "The claim in Redis is watched before the script writes it.",
		pkg:  "./fence/redisfence", test: "TestFence/order",
		edits: []edit{{
			file: "fence/redisfence/redisfence.go",
			old:  `if run := script.Run(`,
			new: `tx.Watch(ctx, key)
	if run := script.Run(`,
		}},
	},
	{
		name: "fence/redis-as-number",
		bug:  "Redis compares claims as floating-point numbers.",
		pkg:  "./fence/redisfence", test: "TestFence/order",
		edits: []edit{{
			file: "fence/redisfence/claim.lua",
			old:  `latest < ARGV[1]`,
			new:  `tonumber((latest:gsub('-', ''))) < tonumber((ARGV[1]:gsub('-', '')))`,
		}},
	},
	{
		name: "fence/etcd-any-claim",
		bug:  "The condition for etcd only checks that there is a claim.",
		pkg:  "./fence/etcdfence", test: "TestFence/late_commit",
		edits: []edit{{
			file: "fence/etcdfence/etcdfence.go",
			old:  `clientv3.Value(key), "=", ours.String())`,
			new:  `clientv3.Version(key), ">", 0)`,
		}},
	},
	{
		name: "fence/disturbed-probe-counts",
		bug:  "A table without row locks passes for InnoDB if another claim has undone the probe's change.",
		pkg:  "./fence", test: "TestMySQL/busy_unfit_table",
		edits: []edit{{
			file: "fence/internal/sqlfence/engine.go",
			old:  `case changed != 1, warnings != 0:`,
			new:  `case changed < 0:`,
		}},
	},
	{
		name: "fence/no-fixed-width",
		bug:  "Claims are written without a fixed width.",
		pkg:  "./fence/redisfence", test: "TestFence/order",
		edits: []edit{{
			file: "fence/internal/claim/claim.go",
			old:  `"%010d-%019d"`,
			new:  `"%d-%d"`,
		}},
	},
}
