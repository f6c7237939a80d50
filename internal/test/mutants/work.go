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
		name: "work/loss-invites-a-retry",
		bug:  "A loss after finished work matches ErrUnavailable, so the caller repeats the work.",
		pkg:  ".", test: "TestFinishedWorkIsNotToBeTriedAgain",
		edits: []edit{{
			file: "work.go",
			old:  `if followsFinishedWork(err) {`,
			new:  `if false {`,
		}},
	},
	{
		name: "work/failed-mark-invites-a-retry",
		bug:  "The error of Once for a finished job without a mark matches ErrUnavailable.",
		pkg:  ".", test: "TestFinishedJobWithoutAMarkIsNotToBeTriedAgain",
		edits: []edit{{
			file: "once.go",
			old:  `return &finishedError{err}`,
			new:  `return err`,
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
			file: "internal/core/cleanup/work.go",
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
			file: "internal/core/cleanup/cleanup.go",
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
			file: "internal/repeat/attempts.go",
			old:  `v.ctx.Err() != nil && v.lock.Err() == nil:`,
			new:  `err != nil && v.ctx.Err() != nil && v.lock.Err() == nil:`,
		}},
	},
	{
		name: "work/mark-needs-a-grant",
		bug:  "Repeat takes the period's lock only after the run, so a run that ends during a quarantine runs again.",
		pkg:  "./internal/repeat", test: "TestRunIsMarkedDuringAPause",
		edits: []edit{{
			file: "repeat.go",
			old:  `if err := setMarkInBackground(ctx, r.lock, keep); !errors.Is(err, ErrLost) {`,
			new:  `if err := error(ErrLost); !errors.Is(err, ErrLost) {`,
		}},
	},
	{
		name: "work/hung-run-keeps-its-period",
		bug:  "A run that hangs keeps the lock of its period after it has lost that of the job.",
		pkg:  "./internal/repeat", test: "TestRunThatHangsLeavesItsPeriodToOthers",
		edits: []edit{{
			file: "internal/repeat/attempts.go",
			old:  `context.AfterFunc(v.ctx, period.Release)`,
			new:  `context.AfterFunc(v.ctx, func() {})`,
		}},
	},
	{
		name: "work/gap-delays-the-run",
		bug:  "Repeat reads the mark of each period of a gap, so replicas that live for seconds never run the job.",
		pkg:  "./internal/repeat", test: "TestPresentPeriodRunsSoonAfterAGap",
		edits: []edit{{
			file: "internal/repeat/periods.go",
			old:  `case i == 0, age <= 2,`,
			new:  `case i >= 0, age <= 2,`,
		}},
	},
	{
		name: "work/foreign-series-counts",
		bug:  "The skipped periods of one schedule hide those of another.",
		pkg:  "./internal/repeat", test: "TestSeriesOfAnotherScheduleHidesNoSkip",
		edits: []edit{{
			file: "internal/repeat/periods.go",
			old:  `len(own) == s.Count && `,
			new:  ``,
		}},
	},
	{
		name: "work/early-skip-counts",
		bug:  "A period never runs if a clock that was ahead has skipped it.",
		pkg:  "./conformance", test: "TestMembackend/queueing/once/wrong-clock",
		edits: []edit{{
			file: "internal/repeat/marks.go",
			old:  `isSkip(by) && v.mayRun(due)`,
			new:  `false`,
		}},
	},
	{
		name: "work/early-mark-expires",
		bug:  "The mark of a period that was run far too early expires before that period.",
		pkg:  "./internal/repeat", test: "TestClockThatIsAheadForAWhile",
		edits: []edit{{
			file: "internal/repeat/clocks.go",
			old:  `return v.prolongMarks(last)`,
			new:  `return nil`,
		}},
	},
	{
		name: "work/no-skip-is-final",
		bug:  "A replica whose clock is behind runs a period that was given up.",
		pkg:  "./internal/repeat", test: "TestClockThatIsBehindGetsNoFurtherAttempts",
		edits: []edit{{
			file: "internal/repeat/clocks.go",
			old:  `return v.hasFlag(due, endSuffix)`,
			new:  `return false, nil`,
		}},
	},
	{
		name: "work/error-on-record",
		bug:  "The record of a job stores the text of its error.",
		pkg:  "./internal/repeat", test: "TestRecordKeepsNoTextOfAnError",
		edits: []edit{{
			file: "internal/jobrecord/record.go",
			old:  `return Failed`,
			new:  `return text`,
		}},
	},
}
