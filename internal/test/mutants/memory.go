package main

var memory = []mutant{
	{
		name: "memory/no-timer",
		bug:  "A lock expires only when a request finds it.",
		pkg:  "./membackend", test: "TestExpiredNamesTakeNoMemory",
		edits: []edit{{
			file: "membackend/queue.go",
			old:  `time.AfterFunc(ttl, l.onTimer)`,
			new:  `time.AfterFunc(ttl, func() {})`,
		}},
	},
	{
		name: "memory/marks-pile-up",
		bug:  "Marks that have expired stay in memory.",
		pkg:  "./membackend", test: "TestExpiredNamesTakeNoMemory",
		edits: []edit{{
			file: "membackend/mark.go",
			old:  `s.sweepMarks()`,
			new:  ``,
		}},
	},
	{
		name: "memory/trusts-the-timer",
		bug:  "A lock counts as held until its timer has fired.",
		pkg:  "./membackend", test: "TestRequestsGoByTheClockIfTheTimerIsLate",
		edits: []edit{{
			file: "membackend/queue.go",
			old:  "l.expireIfOverdue()\n\treturn l.state",
			new:  `return l.state`,
		}},
	},
	{
		name: "memory/clock-runs",
		bug:  "A lock can expire in the request that grants it.",
		pkg:  "./membackend", test: "TestNothingExpiresDuringARequest",
		edits: []edit{{
			file: "membackend/queue.go",
			old:  `!l.store.now.Before(l.expires)`,
			new:  `!time.Now().Before(l.expires)`,
		}},
	},
	{
		name: "memory/late-acquire",
		bug:  "A request acquires the lock after its release.",
		pkg:  "./membackend", test: "TestLateRequestDoesNotAcquire",
		edits: []edit{{
			file: "membackend/lock.go",
			old:  `return errEnded`,
			new:  `return l.join()`,
		}},
	},
	{
		name: "memory/waiter-marks",
		bug:  "A waiter can set a mark.",
		pkg:  "./membackend", test: "TestAgreesWithTheSimulator",
		edits: []edit{{
			file: "membackend/mark.go",
			old:  `l.currentState() != holding`,
			new:  `l.currentState() != holding && l.state != waiting`,
		}},
	},
	{
		name: "memory/one-too-many",
		bug:  "A semaphore admits one holder more than its limit.",
		pkg:  "./membackend", test: "TestConformance/driver/one-seat-per-sharer",
		edits: []edit{{
			file: "membackend/queue.go",
			old:  `q.holders.count() < l.limit`,
			new:  `l.isShared() && q.holders.count() <= l.limit`,
		}},
	},
}
