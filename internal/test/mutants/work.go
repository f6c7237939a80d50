package main

// work has bugs in how functions and jobs end. Most are caught by a conformance case.
var work = []mutant{
	{
		name: "work/release-fails-the-work",
		bug:  "Do returns the error of an unconfirmed release.",
		pkg:  "./conformance", test: "TestMembackend/queueing/errors/done-work",
		edits: []edit{{
			file: "work.go",
			old:  `ok && !errors.Is(err, lost) {`,
			new:  `unlockErr != nil && (!ok || !errors.Is(err, lost)) {`,
		}},
	},
	{
		name: "work/close-frees-the-lock",
		bug:  "Close releases the lock of a running function after the safety margin.",
		pkg:  "./conformance", test: "TestMembackend/queueing/close/running-work",
		edits: []edit{{
			file: "loss.go",
			old:  `h.loss.Reason == ReasonClosed && h.workingLocked()`,
			new:  `false`,
		}},
	},
	{
		name: "work/close-ends-the-session",
		bug:  "Close ends the session of a lock that it should leave to expire.",
		pkg:  "./etcdbackend", test: "TestConformance/close/running-work",
		edits: []edit{{
			file: "internal/lib/core/cleanup/work.go",
			old:  `u.lock.Working, u.stopping = false, false`,
			new:  `u.lock.Working = false; u.stopped()`,
		}},
	},
	{
		name: "work/driver-ends-the-session",
		bug:  "The Close of ZooKeeper's driver ends a session that still has a lock.",
		pkg:  "./zkbackend", test: "TestConformance/close/running-work",
		edits: []edit{{
			file: "zkbackend/session.go",
			old:  `s.HasLocks = true`,
			new:  ``,
		}},
	},
	{
		name: "work/close-leaves-other-locks",
		bug:  "The other locks of a session wait for its end, which never comes.",
		pkg:  "./etcdbackend", test: "TestConformance/close/running-work",
		edits: []edit{{
			file: "internal/lib/core/cleanup/cleanup.go",
			old:  ` && u.lock.Session.working == 0`,
			new:  ``,
		}},
	},
	{
		name: "work/begins-after-close",
		bug:  "A function begins under a lock that Close has taken for a bare one.",
		pkg:  ".", test: "TestNoWorkBeginsAfterClose",
		edits: []edit{{
			file: "work.go",
			old:  `if l.closed() {`,
			new:  `if false {`,
		}},
	},
	{
		name: "work/once-marks-interrupted",
		bug:  "Once marks a job that has returned nil after its context has ended.",
		pkg:  "./conformance", test: "TestMembackend/queueing/once/interrupted",
		edits: []edit{{
			file: "once.go",
			old:  `cmp.Or(lock.Err(), contextError(ctx))`,
			new:  `cmp.Or(lock.Err())`,
		}},
	},
	{
		name: "work/repeat-marks-interrupted",
		bug:  "Repeat marks a run that has returned nil after its context has ended.",
		pkg:  "./conformance", test: "TestMembackend/queueing/once/interrupted",
		edits: []edit{{
			file: "internal/lib/repeat/attempts.go",
			old:  `v.ctx.Err() != nil && v.lock.Err() == nil:`,
			new:  `err != nil && v.ctx.Err() != nil && v.lock.Err() == nil:`,
		}},
	},
	{
		name: "work/early-skip-counts",
		bug:  "A period never runs if a clock that was ahead has skipped it.",
		pkg:  "./conformance", test: "TestMembackend/queueing/once/wrong-clock",
		edits: []edit{{
			file: "internal/lib/repeat/marks.go",
			old:  `isSkip(by) && v.mayRun(due)`,
			new:  `false`,
		}},
	},
	{
		name: "work/early-mark-expires",
		bug:  "The mark of a period that was run far too early expires before that period.",
		pkg:  "./internal/lib/repeat", test: "TestClockThatIsAheadForAWhile",
		edits: []edit{{
			file: "internal/lib/repeat/clocks.go",
			old:  `return v.prolongMarks(last)`,
			new:  `return nil`,
		}},
	},
	{
		name: "work/no-skip-is-final",
		bug:  "A replica whose clock is behind runs a period that was given up.",
		pkg:  "./internal/lib/repeat", test: "TestClockThatIsBehindGetsNoFurtherAttempts",
		edits: []edit{{
			file: "internal/lib/repeat/clocks.go",
			old:  `return v.hasFlag(due, endSuffix)`,
			new:  `return false, nil`,
		}},
	},
	{
		name: "work/error-on-record",
		bug:  "The record of a job stores the text of its error.",
		pkg:  "./internal/lib/repeat", test: "TestRecordKeepsNoTextOfAnError",
		edits: []edit{{
			file: "internal/lib/jobrecord/record.go",
			old:  `return Failed`,
			new:  `return text`,
		}},
	},
}
