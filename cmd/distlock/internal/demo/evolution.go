package demo

import "time"

var evolution = story{
	name:     "evolution",
	question: "Which Redis lock survives the crash of its holder?",
	setting: `Four ways to make a lock of plain Redis commands. "SETNX lock A" stores the name A
		under the key "lock", but only if that key does not exist. DEL deletes a key. EXPIRE and EX give it
		a TTL (time to live), after which it vanishes. Each time, process A takes the lock
		and is killed. Then process B wants the lock.`,
	scenes: []scene{
		{title: "V1: SETNX, and DEL after the work", on: onlyRedis, play: func(s *stage) string {
			crashAfterSetNX(s, "DEL lock later")
			return "LOCKED FOR EVER: only A would have deleted the key."
		}},
		{title: "V2: SETNX, then EXPIRE", on: onlyRedis, play: func(s *stage) string {
			crashAfterSetNX(s, "EXPIRE lock 2 next")
			return "LOCKED FOR EVER: A crashed between its two commands, so the key never got its TTL."
		}},
		{title: "V2 in a transaction: MULTI, SETNX, EXPIRE, EXEC", on: onlyRedis, play: loserProlongs},
		{title: "V3: SET NX EX, one command", on: onlyRedis, play: func(s *stage) string {
			a, b := s.actor("A", role{}), s.actor("B", role{})
			a.sendAnd(holding, "SET lock A NX EX 2", "OK", "A has the lock, with a TTL of 2 s")
			a.kill()
			b.retry("SET lock B NX EX 2")
			return "The lock freed itself after its TTL."
		}},
	},
	answer: "Of these four, only SET NX EX reliably frees the lock of a crashed holder, because it sets key and TTL in one step, and only for the winner.",
}

func crashAfterSetNX(s *stage, plan string) {
	a, b := s.actor("A", role{}), s.actor("B", role{})
	a.sendAnd(holding, "SETNX lock A", "1", "A has the lock, and means to send "+plan)
	a.kill()
	for range 3 {
		s.sleep(time.Second)
		b.send("SETNX lock B", "0", "refused")
	}
	b.send("TTL lock", "-1", "the key will never expire")
	b.tell(kindHarm, "is locked out by a dead process")
}

func loserProlongs(s *stage) string {
	a, b := s.actor("A", role{}), s.actor("B", role{})
	s.note("Redis runs the commands between MULTI and EXEC as one. EXEC returns the replies of SETNX and EXPIRE: 1 means done, 0 means not done.")
	a.sendAnd(holding, "MULTI; SETNX lock A; EXPIRE lock 2; EXEC", "[1 1]", "A has the lock for 2 s")
	a.kill()
	for range 3 {
		s.sleep(time.Second)
		before := b.redis("PTTL lock")
		b.send("MULTI; SETNX lock B; EXPIRE lock 2; EXEC", "[0 1]", "refused")
		s.say("Redis", "has set the TTL of A's key from %s ms back up to %s ms", before, b.redis("PTTL lock"))
	}
	b.send("GET lock", "A", "still A's, 3 s after the crash")
	b.tell(kindHarm, "is locked out by its own retries")
	return "LOCKED AS LONG AS ANYBODY TRIES: EXPIRE runs even if SETNX fails, so each loser prolongs the dead holder's lock."
}
