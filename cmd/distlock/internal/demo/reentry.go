package demo

import "example.com/distlock"

var reentry = story{
	name:     "reentry",
	question: "What if the holder asks for its lock again?",
	setting: `In process A, a function takes the lock. Then it calls an inner function that takes the same
		lock. Go has no thread IDs, so distlock knows the holder by the context that it passes on.`,
	scenes: []scene{
		{title: "A plain Redis lock", on: onlyRedis, play: func(s *stage) string {
			a := s.actor("A", role{})
			a.send("SET lock A NX EX 30", "OK", "the outer function has the lock")
			a.send("SET lock A NX EX 30", "nil", "the inner function is refused")
			return "A would wait for itself until its own lock expires."
		}},
		{title: "distlock by default", on: onlyRedis, play: func(s *stage) string {
			a := s.actor("A", role{})
			a.lock()
			a.mustFail(request{Op: opLock, Wait: patience}, distlock.ErrDeadlock)
			a.say("calls Lock in the inner function, which returns ErrDeadlock")
			return "Lock returns an error instead of hanging."
		}},
		{title: "distlock with the option Reentrant", on: onlyRedis, play: func(s *stage) string {
			a, b := s.actor("A", role{}), s.actor("B", role{})
			a.lock()
			inner := a.must(request{Op: opLock, Wait: patience, Reentrant: true})
			s.expect(inner.Token == a.grant.Token, "the inner function got another lock")
			a.say("gets the same lock in the inner function: count 2")
			b.refused()
			a.must(request{Op: opUnlock})
			a.say("unlocks in the inner function: count 1")
			b.refused()
			a.must(request{Op: opUnlock})
			a.say("unlocks in the outer function: count 0")
			s.showKeys(nobody)
			b.lock()
			return "Process B was kept out until the second Unlock."
		}},
	},
	answer: "A re-entrant lock counts how often its holder has taken it, and is free only after as many releases.",
}
