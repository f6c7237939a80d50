package main

var core = []mutant{
	{
		name: "core/deadline-from-reply",
		bug:  "The deadline counts from the reply to a renewal, not from its send time.",
		pkg:  ".", test: "TestDeadlineIsCountedFromTheSendNotTheReply",
		edits: []edit{{
			file: "renew.go",
			old:  `s.extend(r.Expiry)`,
			new:  `s.extend(driver.Expiry{From: now, TTL: r.TTL})`,
		}},
	},
	{
		name: "core/lease-from-grant",
		bug:  "The first lease counts from the reply or notification that grants the lock.",
		pkg:  ".", test: "TestGrantByNotification",
		edits: []edit{{
			file: "serverlock.go",
			old:  `From: l.sent,`,
			new:  `From: time.Now(),`,
		}},
	},
	{
		name: "core/late-notification",
		bug:  "A notification grants the lock although much of its lease is over.",
		pkg:  ".", test: "TestGrantByNotification",
		edits: []edit{{
			file: "acquire.go",
			old:  ` && time.Since(l.sent) < l.ttl/10`,
			new:  ``,
		}},
	},
	{
		name: "core/acquire-extends-session",
		bug:  "The deadline of a lock on a session counts from the acquire, not from the last renewal.",
		pkg:  ".", test: "TestDeadlineIsCountedFromTheSessionNotTheAcquire",
		edits: []edit{{
			file: "serverlock.go",
			old:  `if l.s.server == nil && l.s.valid.length == 0 {`,
			new:  `if l.s.server != nil || l.s.valid.length == 0 {`,
		}},
	},
	{
		name: "core/no-margin",
		bug:  "The deadline leaves no safety margin.",
		pkg:  ".", test: "TestDeadlineIsCountedFromTheSendNotTheReply",
		edits: []edit{{
			file: "renew.go",
			old:  `e.TTL - s.c.cfg.marginFor(e.TTL)}`,
			new:  `e.TTL}`,
		}},
	},
	{
		name: "core/suspend-unnoticed",
		bug:  "The deadline ignores the wall clock, so a lock outlives a suspend.",
		pkg:  ".", test: "TestLockMethodsCheckWallClockAfterSuspend",
		edits: []edit{{
			file: "timer.go",
			old:  `return s.length - max(mono, wall)`,
			new:  `_ = wall; return s.length - mono`,
		}},
	},
	{
		name: "core/renewals-stop",
		bug:  "Renewals stop at the first network error.",
		pkg:  ".", test: "TestWatchdogSurvivesTransientErrors",
		edits: []edit{{
			file: "renew.go",
			old:  `s.renewal.set(c, now.Add(min(retryPause(s.ttl), s.interval)))`,
			new:  `_ = now`,
		}},
	},
	{
		name: "core/attempt-reused-after-held",
		bug:  "An attempt is used again after a HeldError.",
		pkg:  ".", test: "TestLockErrorMatchesErrHeldAndContextError",
		edits: []edit{{
			file: "acquire.go",
			old:  `errors.Is(err, ErrHeld) && polls && !a.try:`,
			new:  `errors.Is(err, ErrHeld) && (polls || l.s.server == nil) && !a.try:`,
		}},
	},
	{
		name: "core/attempt-reused-after-release",
		bug:  "An attempt is used again after its Release.",
		pkg:  ".", test: "TestWaiterRejoinsQueueAfterLosingItsPlace",
		edits: []edit{{
			file: "acquire.go",
			old: `hung:
		a.abandon(l)`,
			new: `hung:
		a.abandon(l)
		return nil, l, err`,
		}},
	},
	{
		name: "core/release-overtakes-acquire",
		bug:  "Release is called before Acquire has returned.",
		pkg:  ".", test: "TestHungAttemptIsReleasedAndRetried",
		edits: []edit{{
			file: "cleanup.go",
			old:  `case u.l.busy():`,
			new:  `case false:`,
		}},
	},
	{
		name: "core/hand-off-keeps-token",
		bug:  "A hand-off keeps the token.",
		pkg:  ".", test: "TestHandOff",
		edits: []edit{{
			file: "acquire.go",
			old:  `token += Token(l.handOffs)`,
			new:  ``,
		}},
	},
	{
		name: "core/hand-offs-unlimited",
		bug:  "Hand-offs go on until their tokens reach those of the server's next number.",
		pkg:  ".", test: "TestHandOff",
		edits: []edit{{
			file: "handoff.go",
			old:  ` l.handOffs == maxHandOffs,`,
			new:  ``,
		}},
	},
	{
		name: "core/hand-off-of-endangered-lock",
		bug:  "A lock is handed off although it may soon be lost.",
		pkg:  ".", test: "TestNoHandOffOfEndangeredLock",
		edits: []edit{{
			file: "handoff.go",
			old:  `case l.s.lastErr != nil, c.remaining(l.s.valid) < l.s.minRemaining():`,
			new:  `case false:`,
		}},
	},
	{
		name: "core/loss-after-unlock",
		bug:  "A loss is reported after Unlock.",
		pkg:  ".", test: "TestUnlockIsNotReportedAsLoss",
		edits: []edit{{
			file: "lock.go",
			old:  `if !errors.Is(why, ErrReleased) {`,
			new:  `if true {`,
		}},
	},
	{
		name: "core/release-confirmed-after-ttl",
		bug:  "A release counts as confirmed after one TTL, although a late renewal may keep the lock.",
		pkg:  ".", test: "TestUnlockFailsWhileLateRenewalKeepsLock",
		edits: []edit{{
			file: "cleanup.go",
			old:  `time.Now().Add(l.ttl).Add(l.ttl)`,
			new:  `time.Now().Add(l.ttl)`,
		}},
	},
	{
		name: "core/release-confirmed-by-lost-session",
		bug:  "A release counts as confirmed when its session is lost.",
		pkg:  ".", test: "TestUnlockFailsWhileLostSessionKeepsLock",
		edits: []edit{{
			file: "renew.go",
			old: `case ended:
			u.finish(nil)`,
			new: `case ended, s.over:
			u.finish(nil)`,
		}},
	},
	{
		name: "core/release-confirmed-ttl-after-session",
		bug:  "A release counts as confirmed one TTL after the last try to end its session.",
		pkg:  ".", test: "TestUnlockIsNotConfirmedWhileEndExtendsSession",
		edits: []edit{{
			file: "renew.go",
			old:  `s.gone.Add(s.ttl * 3 / 2)`,
			new:  `s.gone.Add(s.ttl)`,
		}},
	},
	{
		name: "core/not-held-confirms",
		bug:  "ErrNotHeld confirms a release after a failed try, and so hides a loss.",
		pkg:  ".", test: "TestUnlockAfterOutageReportsLoss",
		edits: []edit{{
			file: "cleanup.go",
			old:  `case err == nil, gone &&`,
			new:  `case err == nil, gone && u.tries > 1, gone &&`,
		}},
	},
	{
		name: "core/expiry-after-unlock-is-loss",
		bug:  "ErrNotHeld counts as a loss although the lease has expired since Unlock.",
		pkg:  ".", test: "TestUnlockSucceedsIfLeaseExpiresDuringOutage",
		edits: []edit{{
			file: "cleanup.go",
			old:  `gone && c.remaining(u.valid) <= 0:`,
			new:  `false && c.remaining(u.valid) <= 0:`,
		}},
	},
	{
		name: "core/ended-session-is-loss",
		bug:  "ErrNotHeld counts as a loss although the Client has ended the session in the meantime.",
		pkg:  ".", test: "TestUnlockDuringCloseIsNotErrNotHeld",
		edits: []edit{{
			file: "cleanup.go",
			old:  `case gone && u.l.s.ending:`,
			new:  `case false:`,
		}},
	},
	{
		name: "core/late-job-not-marked",
		bug:  "A job whose context ends at its last step is not marked as done.",
		pkg:  ".", test: "TestOnceMarksAfterTheEndOfTheContext",
		edits: []edit{{
			file: "once.go",
			old:  `context.WithoutCancel(ctx)`,
			new:  `ctx`,
		}},
	},
	{
		name: "core/mark-after-end",
		bug:  "Once sends a mark after the end of its lock.",
		pkg:  ".", test: "TestOnceSendsNothingAfterTheEndOfTheLock",
		edits: []edit{{
			file: "once.go",
			old:  `for fails := 0; held.Err() == nil; fails++`,
			new:  `for fails := 0; ; fails++`,
		}},
	},
	{
		name: "core/loss-is-failure",
		bug:  "Lead takes a loss that fn has noticed first for a failure.",
		pkg:  ".", test: "TestLeadStandsAgainAfterAnUnnoticedLoss",
		edits: []edit{{
			file: "lead.go",
			old:  `lost := errors.Is(err, ErrLost)`,
			new:  `lost := failed == nil && errors.Is(err, ErrLost)`,
		}},
	},
}
