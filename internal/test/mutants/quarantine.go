package main

// quarantineCore has bugs in the holders' limit, and in the calls during a pause.
var quarantineCore = []mutant{
	{
		name: "quarantine/no-limit",
		bug:  "A holder with a long TTL goes on without confirmations until the TTL is over.",
		pkg:  "./internal/core/lease", test: "TestLongLeaseEndsWithoutConfirmations",
		edits: []edit{{
			file: "internal/core/lease/limit.go",
			old:  `case limit == l.ttl:`,
			new:  `case true:`,
		}},
	},
	{
		name: "quarantine/renewed-by-ttl",
		bug:  "A long lease is confirmed only three times in its TTL.",
		pkg:  "./internal/core/lease", test: "TestLongLeaseLivesOnConfirmations",
		edits: []edit{{
			file: "internal/core/lease/renew.go",
			old:  `k.Limited(ttl) / time.Duration(k.perTTL)`,
			new:  `ttl / time.Duration(k.perTTL)`,
		}},
	},
	{
		name: "quarantine/read-counts-from-reply",
		bug:  "The read of a long fixed lease confirms it from the reply, not from the send time.",
		pkg:  "./internal/core/lease", test: "TestConfirmationCountsFromItsSend",
		edits: []edit{{
			file: "internal/core/lease/watch.go",
			old:  `w.lease.read(sent, err)`,
			new:  `w.lease.read(time.Now(), err)`,
		}},
	},
	{
		name: "quarantine/failed-read-confirms",
		bug:  "A read that has failed confirms a long fixed lease.",
		pkg:  "./internal/core/lease", test: "TestLongLeaseEndsWithoutConfirmations",
		edits: []edit{{
			file: "internal/core/lease/watch.go",
			old:  `w.lease.read(sent, err)`,
			new:  `w.lease.read(sent, nil)`,
		}},
	},
	{
		name: "quarantine/any-margin",
		bug:  "New accepts a safety margin that leaves too little of the quarantine.",
		pkg:  "./internal/core/lease", test: "TestMarginMustFitTheQuarantine",
		edits: []edit{{
			file: "client.go",
			old:  `!cfg.margin.Fits(limit)`,
			new:  `false`,
		}},
	},
	{
		name: "quarantine/try-behind-lock",
		bug:  "During a pause, TryLock waits behind a call of Lock for the same name.",
		pkg:  ".", test: "TestOneOfTheContendersWinsAfterAPause",
		edits: []edit{{
			file: "internal/core/queue/try.go",
			old:  `quarantine.In(status.Failure) != nil`,
			new:  `quarantine.In(nil) != nil`,
		}},
	},
}
