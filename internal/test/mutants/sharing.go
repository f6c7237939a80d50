package main

var sharing = []mutant{
	{
		name: "sharing/last-of-a-full-queue",
		bug:  "A semaphore admits one holder too many.",
		pkg:  "./internal/share", test: "TestCuesFollowTheRule",
		edits: []edit{{
			file: "internal/share/cue.go",
			old:  `alike < limit && alike ==`,
			new:  `alike <= limit && alike ==`,
		}},
	},
	{
		name: "sharing/overtakes-local-writer",
		bug:  "A reader overtakes a writer that waits in the same Client.",
		pkg:  ".", test: "TestReadersBehindALocalWriterThatGivesUp",
		edits: []edit{{
			file: "internal/core/queue/queue.go",
			old:  `q.waiters.Len() == 0 && q.hasRoom(c.Limit)`,
			new:  `q.hasRoom(c.Limit)`,
		}},
	},
	{
		name: "sharing/reader-becomes-writer",
		bug:  "Re-entry gives a reader the exclusive lock.",
		pkg:  ".", test: "TestReentryOfSharedLocks",
		edits: []edit{{
			file: "handle.go",
			old:  `cfg.limit < h.attempt.Limit()`,
			new:  `false`,
		}},
	},
	{
		name: "sharing/handed-off",
		bug:  "An exclusive lock is handed off to a reader.",
		pkg:  ".", test: "TestSharersOfOneClientKeepTheOrderOfArrival",
		edits: []edit{{
			file: "acquire.go",
			old:  `case a.cfg.shared():`,
			new:  `case false:`,
		}},
	},
	{
		name: "sharing/one-is-notified",
		bug:  "Only one of a Client's sharers learns of a release.",
		pkg:  "./internal/core/notify", test: "TestSharersUseOneSubscription",
		edits: []edit{{
			file: "internal/core/notify/notify.go",
			old:  `close(*last)`,
			new:  `_ = last`,
		}},
	},
	{
		name: "sharing/redis-key-of-first",
		bug:  "The lock key expires with the first sharer.",
		pkg:  "./redisbackend", test: "TestLockKeyLastsAsLongAsTheLastSharer",
		edits: []edit{{
			file: "redisbackend/lua/sharers.lua",
			old: `'-1', '-1', 'WITHSCORES')
    self`,
			new: `'0', '0', 'WITHSCORES')
    self`,
		}},
	},
	{
		name: "sharing/redis-expired-sharer",
		bug:  "A sharer keeps its seat after its TTL.",
		pkg:  "./redisbackend", test: "TestExpiredSharerLeavesItsSeat",
		edits: []edit{{
			file: "redisbackend/lua/sharers.lua",
			old:  `drop(sharer)`,
			new:  ``,
		}},
	},
	{
		name: "sharing/redis-void-records",
		bug:  "Sharers come back after their lock key was deleted.",
		pkg:  "./redisbackend", test: "TestSharersGoWithTheLockKey",
		edits: []edit{{
			file: "redisbackend/lua/sharers.lua",
			old:  `if not self.limit then`,
			new:  `if false then`,
		}},
	},
	{
		name: "sharing/redis-grant-beside-sharers",
		bug:  "A waiter that gives up passes on a lock that sharers hold.",
		pkg:  "./redisbackend", test: "TestNoGrantBesideSharers",
		edits: []edit{{
			file: "redisbackend/lua/lock.lua",
			old:  `if free and first.age`,
			new:  `if first.age`,
		}},
	},
	{
		name: "sharing/redis-other-clock",
		bug:  "Sharers expire early after a move to a server whose clock is ahead.",
		pkg:  "./redisbackend", test: "TestSharersMoveToAnotherClock",
		edits: []edit{{
			file: "redisbackend/lua/sharers.lua",
			old:  `math.abs(skew) > 1`,
			new:  `false`,
		}},
	},
	{
		name: "sharing/redis-quarantine",
		bug:  "A sharer enters during a quarantine.",
		pkg:  "./redisbackend", test: "TestQuarantineKeepsSharersOut",
		edits: []edit{{
			file: "redisbackend/lua/shared_acquire.lua",
			old:  `if not left and not refusal then`,
			new:  `if not left then`,
		}},
	},
	{
		name: "sharing/redis-full-server",
		bug:  "A full server refuses the renewal of a sharer.",
		pkg:  "./redisbackend", test: "TestSharersOnAFullServer",
		edits: []edit{{
			file: "redisbackend/lua/shared_extend.lua",
			old:  `redis.call('ZREM', expiries, '')`,
			new:  ``,
		}},
	},
	{
		name: "sharing/redis-lost-release",
		bug:  "A sharer's release is not repeated after a failover.",
		pkg:  "./redisbackend", test: "TestRepairOfSharers",
		edits: []edit{{
			file: "redisbackend/lua/owners.lua",
			old:  `owners[#owners + 1] = sharer`,
			new:  ``,
		}},
	},
	{
		name: "sharing/zookeeper-silent-waiter",
		bug:  "A waiter that has crashed holds up a semaphore that has room.",
		pkg:  "./zkbackend", test: "TestSilentWaiterDoesNotHoldUpSemaphore",
		edits: []edit{{
			file: "zkbackend/wait.go",
			old:  `>= l.surplus`,
			new:  `> l.surplus`,
		}},
	},
	{
		name: "sharing/zookeeper-removes-waiter",
		bug:  "ForceUnlock removes a sharer that only waits.",
		pkg:  "./zkbackend", test: "TestRemoveTakesNoWaitingSharer",
		edits: []edit{{
			file: "zkbackend/inspect.go",
			old:  `share.Holders(limits)`,
			new:  `len(limits)`,
		}},
	},
	{
		name: "sharing/zookeeper-late-deletion",
		bug:  "An attempt gets the lock with a node whose deletion is on its way.",
		pkg:  "./zkbackend", test: "TestLateDeletionSparesTheRepeatedAttempt",
		edits: []edit{{
			file: "zkbackend/orphan.go",
			old:  `if l.maybeDeleted && l.path != "" {`,
			new:  `if false {`,
		}},
	},
	{
		name: "sharing/etcd-own-key-deleted",
		bug:  "A sharer does not notice that its key was deleted.",
		pkg:  "./etcdbackend", test: "TestSharerWithoutItsKeyIsNotGranted",
		edits: []edit{{
			file: "etcdbackend/shared.go",
			old:  `return append(conds, conn.CreatedAt(s.key, s.revision))`,
			new:  `return conds`,
		}},
	},
	{
		name: "sharing/etcd-earlier-writer",
		bug:  "A reader enters when the writer that it watches has left, although an earlier one holds the lock.",
		pkg:  "./etcdbackend", test: "TestReaderWaitsForAllWriters",
		edits: []edit{{
			file: "etcdbackend/shared.go",
			old:  `conn.Gone(s.ahead[i])`,
			new:  `conn.Gone(s.ahead[max(i, len(s.ahead)-1)])`,
		}},
	},
	{
		name: "sharing/etcd-error-empties-queue",
		bug:  "After a failed read, a reader believes that nobody is ahead.",
		pkg:  "./etcdbackend", test: "TestSharerWaitsAgainAfterError",
		edits: []edit{{
			file: "etcdbackend/shared.go",
			old:  `if err := s.readPlace(ctx, woken); err != nil {`,
			new:  `if err := s.readPlace(ctx, woken); err != nil { s.ahead = nil`,
		}},
	},
	{
		name: "sharing/etcd-announcement-drops-lease",
		bug:  "A holder's announcement takes its key off the lease, so that others no longer count it.",
		pkg:  "./etcdbackend", test: "TestAnnouncementKeepsTheKey",
		edits: []edit{{
			file: "etcdbackend/internal/conn/request.go",
			old:  `, IgnoreLease: true`,
			new:  ``,
		}},
	},
	{
		name: "sharing/etcd-late-deletion",
		bug:  "An attempt gets the lock with a key whose deletion is on its way.",
		pkg:  "./etcdbackend", test: "TestLateDeletionSparesTheRepeatedAttempt",
		edits: []edit{{
			file: "etcdbackend/attempt.go",
			old:  `if l.phase == leaving {`,
			new:  `if false {`,
		}},
	},
	{
		name: "sharing/etcd-refused-key-stays",
		bug:  "A sharer that is refused leaves its key in the queue.",
		pkg:  "./etcdbackend", test: "TestRefusedSharerLeavesNoKey",
		edits: []edit{{
			file: "etcdbackend/shared.go",
			old:  `return 0, s.leave(ctx, held)`,
			new:  `return 0, held`,
		}},
	},
}
