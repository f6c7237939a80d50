package main

// load has bugs that show only under a stream of calls.
var load = []mutant{
	{
		name: "load/old-refusal",
		bug:  "A refusal also answers TryLocks that began after its request.",
		pkg:  ".", test: "TestRefusalAnswersOnlyEarlierTryLocks",
		edits: []edit{{
			file: "internal/lib/core/queue/try.go",
			old:  `w.early && `,
			new:  ``,
		}},
	},
	{
		name: "load/oldest-try-asks",
		bug:  "The TryLock with the least time left asks for all.",
		pkg:  "./internal/test/service", test: "TestTryDoRecoversFromOutage",
		edits: []edit{{
			file: "internal/lib/core/queue/try.go",
			old:  `q.tries.Back()`,
			new:  `q.tries.Front()`,
		}},
	},
	{
		name: "load/set-up-ends-with-caller",
		bug:  "The check of the server ends with the caller that has started it.",
		pkg:  ".", test: "TestSetUpOutlastsItsCallers",
		edits: []edit{{
			file: "internal/lib/core/task/shared.go",
			old:  `g.Request(wait.Values(),`,
			new:  `g.Request(wait,`,
		}},
	},
	{
		name: "load/waiter-hides-outage",
		bug:  "A lock counts as held although its waiter cannot reach the server.",
		pkg:  "./internal/test/service", test: "TestOutageIsReported",
		edits: []edit{{
			file: "internal/lib/core/queue/status.go",
			old:  `return w.Failure()`,
			new:  `return nil`,
		}},
	},
	{
		name: "load/strict-order",
		bug:  "An overloaded name serves the waiters that have no time left.",
		pkg:  "./internal/test/service", test: "TestTwiceTheCapacity/five_names",
		edits: []edit{{
			file: "internal/lib/core/queue/overload.go",
			old:  `case o.needed == 0:`,
			new:  `case true:`,
		}},
	},
	{
		name: "load/patient-waiter-starves",
		bug:  "A waiter that outlasts the others is still passed over.",
		pkg:  ".", test: "TestOverloadStarvesNoPatientWaiter",
		edits: []edit{{
			file: "internal/lib/core/queue/overload.go",
			old:  `(now.Sub(c.Arrived) - o.patience).Abs()`,
			new:  `o.patience-now.Sub(c.Arrived)`,
		}},
	},
	{
		name: "load/no-throttle",
		bug:  "Renewals wait behind any number of requests for new locks.",
		pkg:  "./internal/test/service", test: "TestTenTimesTheCapacity",
		edits: []edit{{
			file: "internal/lib/core/throttle/throttle.go",
			old:  `return t.running < t.limit.value()`,
			new:  `return true`,
		}},
	},
	{
		name: "load/dead-shard-throttles",
		bug:  "Requests to a dead shard lower the limit for all.",
		pkg:  "./internal/test/service", test: "TestPartialOutage",
		edits: []edit{{
			file: "internal/lib/core/throttle/limit.go",
			old:  `l.hadRoom.After(s.sent)`,
			new:  `false`,
		}},
	},
}
