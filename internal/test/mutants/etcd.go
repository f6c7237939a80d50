package main

var etcd = []mutant{
	{
		name: "etcd/shared-key",
		bug:  "All attempts on a session share a key.",
		pkg:  "./etcdbackend", test: "TestAttemptsOnOneLeaseExcludeEachOther",
		edits: []edit{{
			file: "etcdbackend/keys.go",
			old:  `if k.reserved[key] {`,
			new:  `if false {`,
		}},
	},
	{
		name: "etcd/shared-request",
		bug:  "Two attempts at one lock share a request.",
		pkg:  "./etcdbackend", test: "TestAttemptsAtOneLockShareNoRequest",
		edits: []edit{{
			file: "etcdbackend/internal/conn/batch.go",
			old:  `n := seen[call.group]`,
			new:  `n := 0`,
		}},
	},
	{
		name: "etcd/no-abort-key",
		bug:  "There is no abort key, so a late request can acquire a lock after its release.",
		pkg:  "./etcdbackend", test: "TestLateTransactionHasNoEffect/Acquire/abandoned",
		edits: []edit{{
			file: "etcdbackend/lock.go",
			old:  `, conn.ModifiedAt(l.abortKey(), lastAbort)}`,
			new:  `, conn.Absent(l.key)}`,
		}},
	},
	{
		name: "etcd/earlier-copy-forgotten",
		bug:  "The reply to one copy of a put spares the abort key, although an earlier copy has had none.",
		pkg:  "./etcdbackend", test: "TestLatePutAfterHangUpHasNoEffect",
		edits: []edit{{
			file: "etcdbackend/internal/conn/retry.go",
			old:  `unanswered, late = true, nil`,
			new:  `unanswered = true`,
		}},
	},
	{
		name: "etcd/permanent-after-lost-reply",
		bug:  "An error is permanent although an earlier copy of the request may have been applied.",
		pkg:  "./etcdbackend", test: "TestPermanentErrorAfterLostReply",
		edits: []edit{{
			file: "etcdbackend/attempt.go",
			old:  `case l.maybePut || l.revision != 0:`,
			new:  `case l.revision != 0:`,
		}},
	},
	{
		name: "etcd/key-reused",
		bug:  "A key is used again after a request without an answer.",
		pkg:  "./etcdbackend", test: "TestKeysAreReused",
		edits: []edit{{
			file: "etcdbackend/attempt.go",
			old:  `!l.maybePut && !l.maybeDeleted)`,
			new:  `true)`,
		}},
	},
	{
		name: "etcd/orphan-adopted",
		bug:  "An attempt adopts a key that a restore has brought back, with its old token.",
		pkg:  "./etcdbackend", test: "TestOrphanIsNotAdopted",
		edits: []edit{{
			file: "etcdbackend/attempt.go",
			old:  `case l.owns(own), l.maybePut && own.CreateRevision > l.began:`,
			new:  `case true:`,
		}},
	},
	{
		name: "etcd/keys-not-checked",
		bug:  "The keys of held locks are not checked.",
		pkg:  "./etcdbackend", test: "TestHolderKeyDeleted",
		edits: []edit{{
			file: "etcdbackend/session.go",
			old:  `_ = s.checkLocks(s.ctx)`,
			new:  ``,
		}},
	},
	{
		name: "etcd/failed-checks-ignored",
		bug:  "Renewals go on although the keys of held locks cannot be read.",
		pkg:  "./etcdbackend", test: "TestRenewalsNeedTheKeys",
		edits: []edit{{
			file: "etcdbackend/session.go",
			old:  `s.ensureCheck(ctx); err != nil`,
			new:  `s.ensureCheck(ctx); false`,
		}},
	},
	{
		name: "etcd/renewal-after-end",
		bug:  "A renewal goes on after the end of its session.",
		pkg:  "./etcdbackend", test: "TestEndStopsRenewals",
		edits: []edit{{
			file: "etcdbackend/session.go",
			old:  `defer context.AfterFunc(s.ctx, cancel)()`,
			new:  ``,
		}},
	},
	{
		name: "etcd/first-after-predecessor",
		bug:  "A waiter believes that it is first because its predecessor has left.",
		pkg:  "./etcdbackend", test: "TestWaiterLeavesMiddleOfQueue",
		edits: []edit{{
			file: "etcdbackend/wait.go",
			old:  `case l.owns(conn.FirstKey(r.Responses[1])):`,
			new:  `case l.predecessor != nil, l.owns(conn.FirstKey(r.Responses[1])):`,
		}},
	},
	{
		name: "etcd/deletion-before-watch",
		bug:  "A waiter misses a release that comes before its watch has started.",
		pkg:  "./etcdbackend", test: "TestPredecessorDeletedBeforeReply",
		edits: []edit{{
			file: "etcdbackend/wait.go",
			old:  `func(_ bool, revision int64) (gone bool, err error) {`,
			new:  `func(woken bool, revision int64) (gone bool, err error) { if !woken { return false, nil }`,
		}},
	},
	{
		name: "etcd/lagging-member",
		bug:  "A waiter trusts a member that does not know of the deletion yet.",
		pkg:  "./etcdbackend", test: "TestMemberLagsBehind",
		edits: []edit{{
			file: "etcdbackend/wait.go",
			old:  `case local && r.Header.Revision < max(revision, l.revision):`,
			new:  `case false:`,
		}},
	},
	{
		name: "etcd/reader-overlooks-early-key",
		bug:  "A reader overlooks a contender whose key sorts before those of the readers.",
		pkg:  "./etcdbackend", test: "TestReaderSeesEveryRival",
		edits: []edit{{
			file: "etcdbackend/reader.go",
			old:  `Key: []byte(s.dir), RangeEnd`,
			new:  `Key: []byte(s.dir + "+"), RangeEnd`,
		}},
	},
	{
		name: "etcd/reader-key-without-lease",
		bug:  "The lease in a reader's key is not recognized, so a late request brings a removed reader back.",
		pkg:  "./etcdbackend", test: "TestLatePutOfRemovedReader",
		edits: []edit{{
			file: "etcdbackend/layout.go",
			old:  `base = strings.TrimPrefix(base, readerPrefix)`,
			new:  ``,
		}},
	},
	{
		name: "etcd/seen-mark-deleted",
		bug:  "A mark is deleted although the next owner may have seen it.",
		pkg:  "./etcdbackend", test: "TestMarkStaysIfItsReplyIsLost",
		edits: []edit{{
			file: "etcdbackend/mark.go",
			old:  `if !unanswered {`,
			new:  `if !unanswered || true {`,
		}},
	},
	{
		name: "etcd/lease-outlives-leader",
		bug:  "Locks stay on a lease that a former leader may revoke.",
		pkg:  "./etcdbackend", test: "TestLocksSurviveFormerLeader",
		edits: []edit{{
			file: "etcdbackend/failover.go",
			old:  `term != old.minTerm`,
			new:  `term < old.minTerm`,
		}},
	},
	{
		name: "etcd/renewal-without-term",
		bug:  "A renewal counts although the term is unknown, or the keys have not moved.",
		pkg:  "./etcdbackend", test: "TestRenewalNeedsTheTerm",
		edits: []edit{{
			file: "etcdbackend/session.go",
			old:  `s.followLeader(ctx, renewed); err != nil`,
			new:  `s.followLeader(ctx, renewed); false`,
		}},
	},
	{
		name: "etcd/missing-term-counts",
		bug:  "Replies without a term count as proof that the leader has not changed.",
		pkg:  "./etcdbackend", test: "TestRepliesWithoutTerm",
		edits: []edit{{
			file: "etcdbackend/internal/conn/conn.go",
			old:  `r.Header.RaftTerm == 0`,
			new:  `false`,
		}},
	},
	{
		name: "etcd/former-leader-ends-session",
		bug:  "A session ends because a former leader does not know its lease.",
		pkg:  "./etcdbackend", test: "TestWhoMayDenyLease",
		edits: []edit{{
			file: "etcdbackend/internal/conn/lease.go",
			old:  `term >= maxTerm`,
			new:  `true`,
		}},
	},
	{
		name: "etcd/lease-kept-at-quota",
		bug:  "At the quota, renewals count although the locks stay on a lease that a former leader may revoke.",
		pkg:  "./etcdbackend", test: "TestServerAtItsQuota",
		edits: []edit{{
			file: "etcdbackend/failover.go",
			old:  `granted, err := s.b.conn.Grant(ctx, s.ttl)`,
			new:  `granted, err := s.b.conn.Grant(ctx, s.ttl); if conn.OutOfSpace(err) { return nil }`,
		}},
	},
	{
		name: "etcd/late-key-stays",
		bug:  "A key that is put after the others have moved stays on the old lease.",
		pkg:  "./etcdbackend", test: "TestKeyThatArrivesAfterTheMove",
		edits: []edit{{
			file: "etcdbackend/failover.go",
			old:  `l.lease == l.session.lease.Load()`,
			new:  `l.lease != nil`,
		}},
	},
	{
		name: "etcd/late-move-goes-back",
		bug:  "A late copy of a move puts a key back on an old lease.",
		pkg:  "./etcdbackend", test: "TestInterruptedMove",
		edits: []edit{{
			file: "etcdbackend/failover.go",
			old:  `conn.ModifiedAt(key, kv.ModRevision)`,
			new:  `conn.CreatedAt(key, kv.CreateRevision)`,
		}},
	},
	{
		name: "etcd/old-lease-ends-session",
		bug:  "An attempt takes the end of an old lease for the end of its session.",
		pkg:  "./etcdbackend", test: "TestAttemptOutlivesItsLease",
		edits: []edit{{
			file: "etcdbackend/failover.go",
			old:  `&& l.lease != l.session.lease.Load()`,
			new:  `&& false`,
		}},
	},
	{
		name: "etcd/term-of-reply",
		bug:  "A lease counts as the new leader's if an election has come before the reply to its grant.",
		pkg:  "./etcdbackend", test: "TestElectionDuringGrant",
		edits: []edit{{
			file: "etcdbackend/internal/conn/lease.go",
			old:  `min(cmp.Or(before, after), after)`,
			new:  `max(before, after)`,
		}},
	},
	{
		name: "etcd/separate-clusters",
		bug:  "An endpoint that does not know the lease passes for a member of the cluster.",
		pkg:  "./etcdbackend", test: "TestSeparateClustersAreRefused",
		edits: []edit{{
			file: "etcdbackend/internal/conn/compare.go",
			old:  `case reply.TTL == -1:`,
			new:  `case reply.TTL == -2:`,
		}},
	},
	{
		name: "etcd/namespace-ignored",
		bug:  "Clients in different namespaces silently share their locks and marks.",
		pkg:  "./etcdbackend", test: "TestNamespaceNeedsPrefix/namespace",
		edits: []edit{{
			file: "etcdbackend/driver.go",
			old:  `!strings.HasPrefix(l.prefix, ns)`,
			new:  `!strings.HasPrefix(l.prefix, ns[:0])`,
		}},
	},
}
