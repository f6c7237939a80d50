package demo

import (
	"fmt"
	"strings"
	"time"

	"example.com/distlock/internal/harness/testbed"
)

var clock = story{
	name:     "clock",
	question: "What if the clock of a server is wrong?",
	setting: `This is Kleppmann's second attack on Redlock. Redis expires keys by the time of day, which an
		operator or a time service can step forward or back. antirez answered that clocks should be slewed instead:
		run a little faster or slower until they are right. The demo shifts the time that the servers
		see. It cannot do that to etcd, which is left out. Redlock needs the key on 3 of 5 nodes.` + account,
	scenes: []scene{
		{title: "One clock steps forward", on: onlyRedis, holders: two, play: func(s *stage) string {
			a, b := withClocks(s, role{})
			a.beginDeposit()
			b.refused()
			step(s, time.Minute, 0)
			s.showKeys(nobody)
			s.breakIn(a, b)
			return "The step ended A's lease of 30 s at once, and A could not know."
		}},
		{title: "One clock steps forward", on: onlyRedlock, holders: one, play: func(s *stage) string {
			a, b := withClocks(s, role{})
			a.beginDeposit()
			s.showKeys("A A A A A")
			step(s, time.Minute, 2)
			s.showKeys("A A - A A")
			s.keptOut(a, b)
			return "One key expired early, but A still had a majority."
		}},
		{title: "One clock steps forward", on: []backend{onZooKeeper}, holders: one, play: func(s *stage) string {
			s.note("A's lease is a session with a timeout of 10 s.")
			a, b := withClocks(s, role{TTL: 10 * time.Second})
			a.beginDeposit()
			step(s, time.Minute, 0)
			b.giveUp(2 * time.Second) // the server looks for expired sessions twice a second
			s.keptOut(a, b)
			return "ZooKeeper times sessions by the monotonic clock, which only counts elapsed time and never steps."
		}},
		{title: "One clock steps forward; holder has 3 of 5", on: onlyRedlock, holders: two, play: func(s *stage) string {
			a, b := withClocks(s, role{Cuttable: true})
			a.beginDepositOnThree()
			b.refused()
			step(s, time.Minute, 2)
			s.showKeys("A A - - -")
			s.breakIn(a, b)
			return "One wrong clock was enough: node 3 counted for both majorities."
		}},
		{title: "3 of 5 clocks step forward", on: onlyRedlock, holders: two, play: func(s *stage) string {
			a, b := withClocks(s, role{})
			a.beginDeposit()
			s.showKeys("A A A A A")
			b.refused()
			step(s, time.Minute, majority(s)...)
			s.showKeys("- - - A A")
			s.breakIn(a, b)
			return "A lost its majority at once, and could not know."
		}},
		{title: "Clocks step back", on: []backend{onRedis, onRedlock, onZooKeeper}, holders: one, play: stepBack},
		{title: "Clocks slew by 8.3 %", on: bothRedis, holders: one, play: func(s *stage) string {
			s.note("The time service chrony corrects a clock up to this fast by default, and ntpd by 0.05 %%. " +
				"A gives up the last 10 %% of its lease: that is its safety margin.")
			return slewSafely(s, chronyRate, role{})
		}},
		{title: "Clocks slew by 25 %", on: bothRedis, holders: two, play: func(s *stage) string {
			s.note("That is three times as fast. A's safety margin is still 10 %%.")
			a, b, lead := slew(s, excessiveRate, role{})
			s.expect(lead < 0, "B got the lock only after A's lease")
			b.deposit()
			s.lateWrite(a, b)
			return fmt.Sprintf("B got the lock while A counted on %s more. Slewing is safe only if the margin covers it.", short(-lead))
		}},
		{title: "Clocks slew by 25 %; safety margin of 25 %", on: bothRedis, holders: one, play: func(s *stage) string {
			s.note("With WithSafetyMargin, A gives up the last 25 %% of its lease.")
			return slewSafely(s, excessiveRate, role{Margin: slewLease / 4})
		}},
	},
	answer: "On Redis and Redlock, a clock that steps forward or slews faster than the safety margin can lead to two holders, " +
		"and only the fence stops the late write; a step back makes a held lock last longer.",
}

const (
	chronyRate    = 1.0 / 12
	excessiveRate = 3 * chronyRate
	slewLease     = 3 * time.Second
)

// withClocks starts servers whose clocks can be set, A in this role, and B.
func withClocks(s *stage, r role) (a, b *actor) {
	n := 1
	if s.backend == onRedlock {
		n = redlockNodes
	}
	s.startServers(n, testbed.OwnClock())
	return s.actor("A", r), s.actor("B", role{})
}

// majority returns the indexes of the first servers that make a majority.
func majority(s *stage) []int { return []int{0, 1, 2}[:len(s.servers.members)/2+1] }

func clocksOf(s *stage, servers []int) string {
	switch {
	case len(s.servers.members) == 1:
		return "the server's clock"
	case len(servers) == 1:
		return fmt.Sprint("the clock of node ", servers[0]+1)
	}
	return fmt.Sprint("the clock on each of nodes 1 to ", len(servers))
}

func shift(s *stage, by time.Duration, servers []int) {
	for _, i := range servers {
		s.must(s.servers.members[i].Fault().ShiftClock(s.ctx, by))
		s.annotate(i, fmt.Sprintf("clock %+g s", by.Round(time.Millisecond).Seconds()))
	}
}

func step(s *stage, by time.Duration, servers ...int) {
	shift(s, by, servers)
	direction := "forward"
	if by < 0 {
		direction = "back"
	}
	s.fault("%s steps %s by %s", clocksOf(s, servers), direction, short(by.Abs()))
	showClocks(s, by, servers)
}

// showClocks asks each server for its time. The shifted ones must be wrong by want.
func showClocks(s *stage, want time.Duration, shifted []int) {
	offsets, texts := make([]time.Duration, len(s.servers.members)), make([]string, len(s.servers.members))
	slack := make([]time.Duration, len(offsets))
	for i := range offsets {
		offsets[i], slack[i] = offset(s, i)
		texts[i] = fmt.Sprintf("%+.3f", offsets[i].Round(time.Millisecond).Seconds())
	}
	s.say("clocks", "differ from the true time by %s s", strings.Join(texts, " "))
	for _, i := range shifted {
		s.expect((offsets[i]-want).Abs() <= slack[i], "the clock of server %d was not shifted by %s", i+1, short(want))
	}
}

// offset returns how far the clock of a server is ahead, and the largest error of that.
func offset(s *stage, server int) (offset, slack time.Duration) {
	read := func() (time.Time, error) { return s.servers.nodes[server].Time(s.ctx).Result() }
	if s.backend == onZooKeeper {
		conn, err := dialZooKeeper(s.servers.addrs)
		s.must(err)
		defer conn.Close()
		read = func() (time.Time, error) {
			stat, err := conn.Set("/", nil, -1)
			if err != nil {
				return time.Time{}, err
			}
			return time.UnixMilli(stat.Mtime), nil
		}
	}
	for range 2 { // the first call connects
		start := time.Now()
		now, err := read()
		s.must(err)
		half := time.Since(start) / 2
		offset, slack = now.Sub(start.Add(half)), half+time.Millisecond
	}
	return offset, slack
}

func stepBack(s *stage) string {
	const ttl, back = 2 * time.Second, 3 * time.Second
	s.note("It is often said that this makes locks expire early. A's lease lasts %s.", short(ttl))
	a, b := withClocks(s, role{TTL: ttl, Cuttable: true})
	a.beginDeposit()
	if s.backend == onRedlock {
		s.showKeys("A A A A A")
	}
	a.cutOff()
	step(s, -back, majority(s)...)
	b.waitOut(a)
	a.lost()
	s.soleHolder(b, openingBalance)
	lasted := b.grant.End.Sub(a.grant.Begin)
	if s.backend == onZooKeeper {
		s.expect(lasted < ttl+back/2, "A's lock lasted %s", short(lasted))
		return fmt.Sprintf("The step changed nothing: A's lock lasted %s.", short(lasted))
	}
	s.expect(b.grant.End.After(a.grant.ValidUntil.Add(back)), "A's lock lasted only %s", short(lasted))
	return fmt.Sprintf("The opposite is true: A's lock lasted %s instead of %s. That costs time, not safety.", short(lasted), short(ttl))
}

// slew lets clocks run fast until A's lease has expired and B has the lock. It returns how long
// before that moment the lease ended by A's clock.
func slew(s *stage, rate float64, r role) (a, b *actor, lead time.Duration) {
	a, b = withClocks(s, r)
	a.lease(slewLease)
	a.read()
	s.fault("%s runs %.2g %% too fast", clocksOf(s, majority(s)), 100*rate)
	b.beginWaiting("asks for the lock again and again")
	var ahead time.Duration
	s.until("B gets the lock", func() bool {
		ahead = time.Duration(rate * float64(time.Since(a.grant.End)))
		shift(s, ahead, majority(s))
		return b.try()
	})
	showClocks(s, ahead, majority(s))
	lead = b.grant.End.Sub(a.grant.ValidUntil)
	s.expect(-lead < ahead, "B got the lock %s early, which is more than the clocks explain", short(-lead))
	return a, b, lead
}

func slewSafely(s *stage, rate float64, r role) string {
	a, b, lead := slew(s, rate, r)
	s.expect(lead > 0, "B got the lock while A counted on %s more", short(-lead))
	a.lost()
	s.soleHolder(b, openingBalance)
	return fmt.Sprintf("The margin covered the drift: for A, the lease ended %s before B got the lock.", short(lead))
}
