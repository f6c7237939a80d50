package demo

import (
	"fmt"
	"time"

	"example.com/distlock"
)

var watchdog = job{ttl: 2 * time.Second, work: 6 * time.Second}.story()

// A job is work that takes longer than the TTL of its lock.
type job struct{ ttl, work time.Duration }

func (j job) story() story {
	return story{
		name:     "watchdog",
		question: "What if the work takes longer than the lease?",
		setting: fmt.Sprintf(`A lock is a lease: it expires after its TTL (time to live). Process A has %s of work
			and a TTL of %s. Process B wants the lock, too. A watchdog renews the lease in the background, every
			third of the TTL. distlock has one unless you ask for a fixed lease; its default TTL is 30 s. A
			loss signal tells a holder that the lock is gone.`, short(j.work), short(j.ttl)),
		scenes: []scene{
			{title: "Without a watchdog", on: onlyRedis, play: j.withoutWatchdog},
			{title: "With a watchdog", on: onlyRedis, play: j.withWatchdog},
			{title: "The watchdog dies with its process", on: onlyRedis, play: j.crash},
			{title: "The watchdog renews only its own lock", on: onlyRedis, play: j.renewalChecksOwner},
			{title: "A limited wait, a fixed lease, and a renewal by hand", on: onlyRedis, play: j.renewByHand},
		},
		answer: "Without renewal a rival gets in while the holder still works; a watchdog renews the lease as long as its process runs and still owns the lock.",
	}
}

func (j job) actors(s *stage) (a, b *actor) {
	return s.actor("A", role{TTL: j.ttl, ShowRenewals: true}), s.actor("B", role{TTL: j.ttl})
}

func (a *actor) renewals() int { return len(a.times(distlock.EventRenewed)) }

// run lets A work, while B asks for the lock twice per TTL. It returns how long both were at work.
func (j job) run(s *stage, a, b *actor) (overlap time.Duration) {
	a.setWork(j.work)
	a.setBlind(true)
	a.say("begins %s of work", short(j.work))
	end := time.Now().Add(j.work)
	for next := time.Now().Add(j.ttl / 4); next.Before(end); next = next.Add(j.ttl / 2) {
		s.sleep(time.Until(next))
		if b.try() {
			overlap = time.Until(end)
			s.tell(kindHarm, "A and B", "are TWO HOLDERS: A ignores the loss signal and keeps working")
			break
		}
		b.tell(kindRequest, "asks for the lock and is refused")
	}
	s.sleep(time.Until(end))
	a.setBlind(false)
	a.say("ends its work")
	return overlap
}

func (j job) withoutWatchdog(s *stage) string {
	s.note("A has no watchdog here. B has one.")
	a, b := j.actors(s)
	a.lease(j.ttl)
	overlap := j.run(s, a, b)
	s.expect(overlap > 0, "B did not get the lock during A's work")
	s.expect(b.grant.End.After(a.grant.ValidUntil), "B got the lock before A's lease was over")
	return fmt.Sprintf("For %s, A worked while B had the lock.", short(overlap))
}

func (j job) withWatchdog(s *stage) string {
	a, b := j.actors(s)
	a.lock()
	s.expect(j.run(s, a, b) == 0, "B got the lock during A's work")
	a.unlock()
	released := time.Now()
	b.lock()
	s.sleep(j.ttl / 2)
	for _, at := range a.times(distlock.EventRenewed) {
		s.expect(at.Before(released), "the watchdog went on after the release")
	}
	a.say("has renewed nothing since the release")
	return fmt.Sprintf("%d renewals kept B out until A was done.", a.renewals())
}

func (j job) crash(s *stage) string {
	a, b := j.actors(s)
	a.lock()
	s.until("A renews its lease", func() bool { return a.renewals() > 0 })
	a.kill()
	b.waitOut(a)
	return fmt.Sprintf("The crash blocked B for %s, until the lease ran out.", short(b.grant.took()))
}

func (j job) renewalChecksOwner(s *stage) string {
	a, b := s.actor("A", role{TTL: j.ttl}), s.actor("B", role{})
	a.lock()
	b.must(request{Op: opForce, Token: a.grant.Token})
	s.fault("an operator takes the lock away from A (ForceUnlock)")
	b.lock()
	a.lost()
	left, err := s.servers.nodes[0].PTTL(s.ctx, s.layout().Lock(s.name)).Result()
	s.must(err)
	s.expect(s.owner(0) == "B" && left > j.ttl, "A's watchdog has changed B's key")
	s.say("Redis", "has B's key, with %s left of B's %s, and not A's %s", short(left), short(longTTL), short(j.ttl))
	return "ForceUnlock can make two holders until the next renewal. A's renewal compared the owner, left B's key alone, and reported the loss."
}

func (j job) renewByHand(s *stage) string {
	s.note("Redisson's tryLock(wait, lease) is Lock with the options WithWait and WithFixedLease.")
	a, b := s.actor("A", role{}), s.actor("B", role{})
	a.lease(j.ttl)
	b.giveUp(j.ttl / 2)
	renewed := a.must(request{Op: opRenew})
	a.believe(holding, renewed)
	a.tell(kindRequest, "calls Renew: %s more from now", short(j.ttl))
	b.wait()
	s.expect(renewed.ValidUntil.After(a.grant.ValidUntil) && b.grant.End.After(renewed.ValidUntil), "the renewal did not keep B out")
	return fmt.Sprintf("The lease ended %s after its only renewal.", short(b.grant.End.Sub(renewed.Begin)))
}
