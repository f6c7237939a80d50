package demo

import (
	"time"

	"example.com/distlock"
)

var release = story{
	name:     "release",
	question: "Why does a release need a script?",
	setting: `Process A takes a lock that expires after 2 s, and is too slow. When it releases the lock,
		process B has it already. Then process C asks for the lock, and should be refused.`,
	scenes: []scene{
		{title: "DEL", on: onlyRedis, play: func(s *stage) string {
			a, b, c := slowHolder(s)
			b.retry("SET lock B NX EX 30")
			deleteBlindly(a, c)
			return "TWO HOLDERS, B and C: DEL does not care whose key it deletes."
		}},
		{title: "GET, then DEL", on: onlyRedis, play: func(s *stage) string {
			a, b, c := slowHolder(s)
			a.send("GET lock", "A", "still its own, so A will send DEL")
			a.freeze()
			b.retry("SET lock B NX EX 30")
			a.thaw()
			deleteBlindly(a, c)
			return "TWO HOLDERS, B and C: the lock changed hands between A's check and its DEL."
		}},
		{title: "Compare and delete in one script", on: onlyRedis, play: func(s *stage) string {
			s.note("Redis runs a script without interruption. This one gets 1 key, and the owner:")
			s.note("%s", compareAndDelete)
			a, b, c := slowHolder(s)
			a.freeze()
			b.retry("SET lock B NX EX 30")
			a.thaw()
			a.send("EVAL compare-and-delete 1 lock A", "0", "not A's key: nothing is deleted")
			c.send("SET lock C NX EX 30", "nil", "refused")
			b.send("EVAL compare-and-delete 1 lock B", "1", "B releases its own lock")
			return "B kept its lock."
		}},
		{title: "distlock's Unlock", on: onlyRedis, play: func(s *stage) string {
			s.note("distlock uses such a script. It also renews locks, so here A's key must be made to expire.")
			a, b, c := s.actor("A", role{}), s.actor("B", role{}), s.actor("C", role{})
			a.lock()
			s.must(s.servers.nodes[0].PExpire(s.ctx, s.layout().Lock(s.name), time.Millisecond).Err())
			s.fault("A's key expires, and A does not know")
			b.lock()
			a.mustFail(request{Op: opUnlock}, distlock.ErrLost)
			a.say("calls Unlock, which returns ErrLost")
			s.showKeys("B")
			c.refused()
			return "B kept its lock, and A learned that its own was gone."
		}},
	},
	answer: "A release must compare the owner and delete the key in one step, or a slow holder removes the lock of the next one.",
}

func slowHolder(s *stage) (a, b, c *actor) {
	a, b, c = s.actor("A", role{}), s.actor("B", role{}), s.actor("C", role{})
	a.send("SET lock A NX EX 2", "OK", "A has the lock for 2 s")
	return a, b, c
}

func deleteBlindly(a, c *actor) {
	a.send("DEL lock", "1", "A has deleted B's key")
	c.send("SET lock C NX EX 30", "OK", "C has the lock, while B is still at work")
}
