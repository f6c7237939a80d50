package main

var holds = []mutant{
	{
		name: "holds/any-number",
		bug:  "Extend on Redis lengthens the lock of whoever holds it.",
		pkg:  "./redisbackend", test: "TestConformance/inspect/detach",
		edits: []edit{{
			file: "internal/redisnode/lua/extend.lua",
			old:  `me == '#' .. number`,
			new:  `string.sub(me, 1, 1) == '#'`,
		}},
	},
	{
		name: "holds/unknown-copy",
		bug:  "Extend denies a hold that the server has evicted, unless its Client knows of the copies.",
		pkg:  "./redisbackend", test: "TestExtendOfAnEvictedHold",
		edits: []edit{{
			file: "internal/redisnode/script.go",
			old:  `asksPolicy, g.AppendAnyCopies)`,
			new:  `asksPolicy, g.AppendCopies)`,
		}},
	},
	{
		name: "holds/bare-majority",
		bug:  "Detach on Redlock does not wait for a rival to leave a node.",
		pkg:  "./redlockbackend", test: "TestHoldSurvivesANode",
		edits: []edit{{
			file: "redlockbackend/hold.go",
			old:  `pause > maxRefillPause`,
			new:  `pause > 0`,
		}},
	},
	{
		name: "holds/short-refill",
		bug:  "A short extension gives a Redlock node less time than the others have.",
		pkg:  "./redlockbackend", test: "TestExtendRefills",
		edits: []edit{{
			file: "redlockbackend/hold.go",
			old:  `if expires.After(until) {`,
			new:  `if expires.IsZero() {`,
		}},
	},
	{
		name: "holds/swept",
		bug:  "The session's sweep deletes a key that has just been detached.",
		pkg:  "./etcdbackend", test: "TestSweepSparesHold",
		edits: []edit{{
			file: "etcdbackend/orphan.go",
			old:  `txn.Compare = append(txn.Compare, conn.OnLease(key, lease))`,
			new:  ``,
		}},
	},
	{
		name: "holds/doubtful-detach",
		bug:  "A lock counts as held although its key may have left the session.",
		pkg:  "./etcdbackend", test: "TestFailedDetach",
		edits: []edit{{
			file: "etcdbackend/hold.go",
			old:  `err != nil && mayBeHold`,
			new:  `err != nil && mayBeHold && false`,
		}},
	},
	{
		name: "holds/late-move",
		bug:  "A late request moves a hold to a shorter lease.",
		pkg:  "./etcdbackend", test: "TestLateExtensionShortensNothing",
		edits: []edit{{
			file: "etcdbackend/hold.go",
			old:  `conn.ModifiedAt(key, kv.ModRevision)`,
			new:  `conn.CreatedAt(key, kv.CreateRevision)`,
		}},
	},
	{
		name: "holds/former-leader",
		bug:  "Extend relies on a lease that a former leader may revoke.",
		pkg:  "./etcdbackend", test: "TestExtensionAfterAnElection",
		edits: []edit{{
			file: "etcdbackend/hold.go",
			old:  `left.Term == h.term`,
			new:  `left.Term >= h.term`,
		}},
	},
	{
		name: "holds/late-renewal",
		bug:  "A late renewal on PostgreSQL undoes an extension.",
		pkg:  "./pgbackend", test: "TestLateRequestsKeepAnExtension",
		edits: []edit{{
			file: "pgbackend/lock.go",
			old:  `SET expires = greatest(expires, `,
			new:  `SET expires = greatest(now(), `,
		}},
	},
}
