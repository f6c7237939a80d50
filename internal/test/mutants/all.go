package main

// doAll has bugs of distlock.DoAll. No driver can cause them, so package conformance cannot plant them.
var doAll = []mutant{
	{
		name: "all/callers-order",
		bug:  "DoAll takes the locks in the caller's order.",
		pkg:  "./conformance", test: "TestMembackend/queueing/all/opposite-orders",
		edits: []edit{{
			file: "all.go",
			old:  `slices.Sorted(slices.Values(names))`,
			new:  `slices.Clone(names)`,
		}, {
			file: "all.go",
			old:  `k, _ := slices.BinarySearch(sorted, name)`,
			new:  `k := slices.Index(sorted, name)`,
		}},
	},
	{
		name: "all/keeps-some",
		bug:  "DoAll keeps its first locks when the wait for the next one ends.",
		pkg:  "./conformance", test: "TestMembackend/queueing/all/or-none",
		edits: []edit{{
			file: "all.go",
			old:  `s.unlock() // no work`,
			new:  `*s = nil // no work`,
		}},
	},
	{
		name: "all/sorted-locks",
		bug:  "fn gets the locks in the order in which they were acquired.",
		pkg:  "./conformance", test: "TestMembackend/queueing/all/a-token-each",
		edits: []edit{{
			file: "all.go",
			old:  `slices.BinarySearch(sorted, name)`,
			new:  `i%len(held), name`,
		}},
	},
	{
		name: "all/context-of-one",
		bug:  "fn's context ends only with the first lock.",
		pkg:  "./conformance", test: "TestMembackend/queueing/all/loss",
		edits: []edit{{
			file: "all.go",
			old:  `for _, lock := range held {`,
			new:  `for _, lock := range held[:1] {`,
		}},
	},
	{
		name: "all/no-new-start",
		bug:  "DoAll fails if it loses a lock while it waits for the next.",
		pkg:  "./conformance", test: "TestMembackend/queueing/all/loss-while-waiting",
		edits: []edit{{
			file: "all.go",
			old:  `case lost == nil,`,
			new:  `case true,`,
		}},
	},
}
