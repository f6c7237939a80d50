package main

var redlock = []mutant{
	{
		name: "redlock/counter-not-stored",
		bug:  "The second round does not write its number back to the counters.",
		pkg:  "./redlockbackend", test: "TestNodeVotes",
		edits: []edit{{
			file: "redlockbackend/accept.lua",
			old:  `redis.call('SET', KEYS[2], ARGV[3])`,
			new:  ``,
		}},
	},
	{
		name: "redlock/second-round-ignores-owner",
		bug:  "The second round does not compare the owner.",
		pkg:  "./redlockbackend", test: "TestNodeVotes",
		edits: []edit{{
			file: "redlockbackend/accept.lua",
			old:  `if me ~= ARGV[1] .. '.' .. ARGV[2] then`,
			new:  `if not me then`,
		}},
	},
	{
		name: "redlock/minority-grants",
		bug:  "Less than a majority of the nodes can grant a lock.",
		pkg:  "./redlockbackend", test: "TestAcquireWithRival",
		edits: []edit{{
			file: "redlockbackend/lock.go",
			old:  `case b.accepted >= d.quorum:`,
			new:  `case b.accepted >= d.quorum-1:`,
		}},
	},
	{
		name: "redlock/minority-renews",
		bug:  "Less than a majority of the nodes can renew a lock.",
		pkg:  "./redlockbackend", test: "TestRenew",
		edits: []edit{{
			file: "redlockbackend/renew.go",
			old:  `case c.has >= d.quorum:`,
			new:  `case c.has >= d.quorum-1:`,
		}},
	},
	{
		name: "redlock/late-refusal",
		bug:  "A late refusal of the acquire counts although a renewal has given the lock to the node since.",
		pkg:  "./redlockbackend", test: "TestLateRefusalAfterRefill",
		edits: []edit{{
			file: "redlockbackend/lock.go",
			old:  `s.unresolved--`,
			new:  `s.unresolved = 0`,
		}},
	},
	{
		name: "redlock/earlier-versions-not-woken",
		bug:  "A release wakes only the first waiter, although a client without an inbox listens.",
		pkg:  "./redlockbackend", test: "TestSubscriberWithoutInbox",
		edits: []edit{{
			file: "redlockbackend/release.lua",
			old:  `not n[2] or n[2] > n[4]`,
			new:  `not n[2]`,
		}},
	},
	{
		name: "redlock/silent-waiter-stays-first",
		bug:  "Each release wakes the same waiter, although it has not used its turn.",
		pkg:  "./redlockbackend", test: "TestSilentWaiter",
		edits: []edit{{
			file: "redlockbackend/queue.lua",
			old:  `ticket ~= '0' and `,
			new:  ``,
		}},
	},
	{
		name: "redlock/mark-read-from-fastest",
		bug:  "A mark is read from the fastest majority only.",
		pkg:  "./redlockbackend", test: "TestMarkSurvivesLossOfANode",
		edits: []edit{{
			file: "redlockbackend/mark.go",
			old: `return marked
	})`,
			new: `return marked || not >= d.quorum
	})`,
		}},
	},
	{
		name: "redlock/mark-written-to-fastest",
		bug:  "A mark is written to the fastest majority only.",
		pkg:  "./redlockbackend", test: "TestMarkReachesSlowerNodes",
		edits: []edit{{
			file: "redlockbackend/mark.go",
			old:  `decide(ctx, d, d.longTimeout(),`,
			new:  `ask(ctx, d, d.nodes, d.longTimeout(),`,
		}, {
			file: "redlockbackend/mark.go",
			old:  `func(_ *node, ok bool) {`,
			new:  `func(_ *node, ok bool) bool {`,
		}, {
			file: "redlockbackend/mark.go",
			old:  `}, func() bool { return marked < d.quorum && refused <= len(d.nodes)-d.quorum })`,
			new:  `return marked >= d.quorum })`,
		}},
	},
	{
		name: "redlock/precheck-ignored",
		bug:  "A release that was written to a closed connection hides a loss.",
		pkg:  "./redlockbackend", test: "TestLossIsReportedAfterIdleTimeout",
		edits: []edit{{
			file: "redlockbackend/lock.go",
			old:  `case l.lost, not`,
			new:  `case not`,
		}},
	},
	{
		name: "redlock/mark-after-release",
		bug:  "A mark is sent after the release.",
		pkg:  "./redlockbackend", test: "TestNoMarkAfterRelease",
		edits: []edit{{
			file: "redlockbackend/mark.go",
			old:  `if released {`,
			new:  `if released && false {`,
		}},
	},
}
