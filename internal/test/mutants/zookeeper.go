package main

var zookeeper = []mutant{
	{
		name: "zookeeper/exhausted-counter",
		bug:  "Nodes are ordered by their sequence numbers although the directory's counter is exhausted.",
		pkg:  "./zkbackend", test: "TestQueueAtEndOfCounter",
		edits: []edit{{ // an exhausted directory is not deleted
			file: "zkbackend/sequence.go",
			old:  `return n.seq < 0 || n.seq == math.MaxInt32`,
			new:  `return false`,
		}, { // a negative number is not replaced
			file: "zkbackend/sequence.go",
			old:  `return n.seq < math.MinInt32/2`,
			new:  `return false`,
		}, { // the numbers wrap around, and the czxid decides only among equal ones
			file: "zkbackend/sequence.go",
			old:  `n.seq < o.seq`,
			new:  `n.seq-o.seq < 0`,
		}, {
			file: "zkbackend/sequence.go",
			old:  `cmp.Compare(a.seq, b.seq)`,
			new:  `int(a.seq - b.seq)`,
		}, {
			file: "zkbackend/sequence.go",
			old:  `cmp.Compare(a.czxid, b.czxid)`,
			new:  `cmp.Or(int(a.seq-b.seq), cmp.Compare(a.czxid, b.czxid))`,
		}},
	},
	{
		name: "zookeeper/foreign-node",
		bug:  "The driver takes over a node of another session.",
		pkg:  "./zkbackend", test: "TestNodeOfAnotherSessionIsNotAdopted",
		edits: []edit{{
			file: "zkbackend/orphan.go",
			old:  `case stat.EphemeralOwner == l.session.ID():`,
			new:  `default:`,
		}},
	},
	{
		name: "zookeeper/two-heartbeats",
		bug:  "Two heartbeats count as a proof that the leader has extended the session.",
		pkg:  "./zkbackend/internal/conn", test: "TestProofIsNeverLaterThanTheLeadersExtension",
		edits: []edit{{
			file: "zkbackend/internal/conn/heartbeat.go",
			old:  `h.first = e.sent`,
			new:  `p.advance(e.sent)`,
		}},
	},
	{
		name: "zookeeper/end-unconfirmed",
		bug:  "A session counts as ended although no server has confirmed it.",
		pkg:  "./zkbackend", test: "TestEnd",
		edits: []edit{{
			file: "zkbackend/internal/conn/conn.go",
			old:  `return c.checked.ended.Load()`,
			new:  `return true`,
		}},
	},
	{
		name: "zookeeper/two-nodes",
		bug:  "A client takes the lock although there are two nodes in the directory.",
		pkg:  "./zkbackend", test: "TestConformance/fairness/arrival-order",
		edits: []edit{{
			file: "zkbackend/lock.go",
			old:  `dir.NumChildren == 1`,
			new:  `dir.NumChildren <= 2`,
		}},
	},
	{
		name: "zookeeper/one-lock-twice",
		bug:  "Two attempts at one lock share a transaction, and get the same token.",
		pkg:  "./zkbackend", test: "TestBatch/one_lock_twice",
		edits: []edit{{
			file: "zkbackend/internal/conn/batch.go",
			old:  `if !dirs[ch.Dir] {`,
			new:  `if true {`,
		}},
	},
	{
		name: "zookeeper/error-of-another-lock",
		bug:  "The error of a batch counts as the answer for each lock.",
		pkg:  "./zkbackend", test: "TestBatchReplySpoiled",
		edits: []edit{{
			file: "zkbackend/internal/conn/batch.go",
			old:  `case err == nil, len(chosen) == 1,`,
			new:  `case true, len(chosen) == 1,`,
		}},
	},
	{
		name: "zookeeper/number-of-directory",
		bug:  "The number is the czxid of the directory.",
		pkg:  "./zkbackend", test: "TestAcquireAndRelease",
		edits: []edit{{
			file: "zkbackend/lock.go",
			old:  `path, dir.Mzxid`,
			new:  `path, dir.Czxid`,
		}},
	},
	{
		name: "zookeeper/holder-not-watched",
		bug:  "The nodes of held locks are never watched.",
		pkg:  "./zkbackend", test: "TestOperatorDeletesNode/later",
		edits: []edit{{
			file: "zkbackend/lock.go",
			old:  `s.watchLater(l.path)`,
			new:  ``,
		}},
	},
	{
		name: "zookeeper/waiter-not-watched",
		bug:  "A waiter's node is not watched.",
		pkg:  "./zkbackend", test: "TestOperatorDeletesNode/before_Wait,_with_its_predecessor",
		edits: []edit{{
			file: "zkbackend/wait.go",
			old:  `[]string{l.path, awaited}`,
			new:  `[]string{awaited}`,
		}},
	},
	{
		name: "zookeeper/deleted-before-list",
		bug:  "A client takes the lock although its node was deleted before it listed the queue.",
		pkg:  "./zkbackend", test: "TestNodeIsDeletedBeforeQueueIsRead",
		edits: []edit{{
			file: "zkbackend/wait.go",
			old: `l.session.NodeDeleted(l.path)
		return errNodeDeleted`,
			new: `place = len(queue)`,
		}},
	},
	{
		name: "zookeeper/not-watched-after-reconnect",
		bug:  "After a reconnect, only as many nodes are watched as fit into one request.",
		pkg:  "./zkbackend", test: "TestOperatorDeletesManyNodes",
		edits: []edit{{
			file: "zkbackend/internal/conn/watch.go",
			old:  `, paths[n:]`,
			new:  `, nil`,
		}},
	},
	{
		name: "zookeeper/watches-not-confirmed",
		bug:  "After a reconnect, a session is renewed although the server has not confirmed its watches.",
		pkg:  "./zkbackend", test: "TestRefusedWatchesAfterReconnect",
		edits: []edit{{
			file: "zkbackend/internal/conn/watch.go",
			old:  `c.checked.unconfirmed.Load() != 0`,
			new:  `false`,
		}},
	},
	{
		name: "zookeeper/swept-too-soon",
		bug:  "A sweep removes a directory that has just become empty, so that a server can hide its next nodes.",
		pkg:  "./zkbackend", test: "TestSweepRemovesOnlyIdleDirectories",
		edits: []edit{{
			file: "zkbackend/sweep.go",
			old:  `stat.Pzxid > idleSince`,
			new:  `stat.Mzxid > idleSince`,
		}},
	},
	{
		name: "zookeeper/swept-after-use",
		bug:  "A sweep removes a directory that was used after the sweep had read it.",
		pkg:  "./zkbackend", test: "TestSweepRemovesOnlyIdleDirectories",
		edits: []edit{{
			file: "zkbackend/sweep.go",
			old:  `conn.Delete(dir).IfUnchanged(stat)`,
			new:  `conn.Delete(dir)`,
		}},
	},
	{
		name: "zookeeper/first-node-hidden",
		bug:  "A server that replays its log can hide the first node of a directory.",
		pkg:  "./zkbackend", test: "TestFirstNodeAndMarkAreReplayable",
		edits: []edit{{
			file: "zkbackend/tree.go",
			old:  `replayable(create.Path+firstNumber, create)`,
			new:  `[]conn.Op{create}`,
		}},
	},
	{
		name: "zookeeper/hidden-holder",
		bug:  "A holder keeps its lock although the server no longer lists its node.",
		pkg:  "./zkbackend", test: "TestHiddenNode/exclusive",
		edits: []edit{{
			file: "zkbackend/failover.go",
			old:  `!found {`,
			new:  `!found && false {`,
		}},
	},
	{
		name: "zookeeper/listed-only-once",
		bug:  "A holder is not told if a new leader removes its directory after the reconnect.",
		pkg:  "./zkbackend", test: "TestNodeUnlistedLater",
		edits: []edit{{
			file: "zkbackend/failover.go",
			old:  `time.After(pollPause +`,
			new:  `time.After(time.Hour +`,
		}},
	},
	{
		name: "zookeeper/hidden-node-passed",
		bug:  "A waiter passes a node that exists, but is no longer listed.",
		pkg:  "./zkbackend", test: "TestHiddenNode",
		edits: []edit{{
			file: "zkbackend/failover.go",
			old:  `if seen.listedBy != c {`,
			new:  `if false {`,
		}},
	},
	{
		name: "zookeeper/ended-before-loss",
		bug:  "A session with a reduced timeout is ended before its holders have stopped.",
		pkg:  "./zkbackend", test: "TestReducedTimeoutKeepsRivalsOut",
		edits: []edit{{
			file: "zkbackend/internal/conn/connect.go",
			old:  `case ttl < s.ttl:`,
			new:  `case ttl < s.ttl && func() bool { c, err := newConn(s, g); return err == nil && c.endSession() }():`,
		}},
	},
}
