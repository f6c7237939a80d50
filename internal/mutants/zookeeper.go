package main

var zookeeper = []mutant{
	{
		name: "zookeeper/exhausted-counter",
		bug:  "Nodes are ordered by their sequence numbers although the directory's counter is exhausted.",
		pkg:  "./zkbackend", test: "TestQueueAtEndOfCounter",
		edits: []edit{{ // an exhausted directory is not deleted
			file: "zkbackend/counter.go",
			old:  `return n.seq < 0 || n.seq == math.MaxInt32`,
			new:  `return false`,
		}, { // a negative number is not replaced
			file: "zkbackend/counter.go",
			old:  `return n.seq < math.MinInt32/2`,
			new:  `return false`,
		}, { // the numbers wrap around, and the czxid decides only among equal ones
			file: "zkbackend/counter.go",
			old:  `n.seq < o.seq`,
			new:  `n.seq-o.seq < 0`,
		}, {
			file: "zkbackend/counter.go",
			old:  `cmp.Compare(a.seq, b.seq)`,
			new:  `int(a.seq - b.seq)`,
		}, {
			file: "zkbackend/counter.go",
			old:  `cmp.Compare(a.czxid, b.czxid)`,
			new:  `cmp.Or(int(a.seq-b.seq), cmp.Compare(a.czxid, b.czxid))`,
		}},
	},
}
