package demo

import (
	"errors"
	"fmt"
	"time"

	"example.com/distlock/fence"
	"example.com/distlock/internal/harness/testbed"
)

var amnesia = story{
	name:     "amnesia",
	question: "What if a server restarts without its data?",
	setting: `Redis without persistence forgets its locks in a restart. So does any server that loses its
		disk. Redlock needs the key on 3 of 5 nodes. Leases last 30 s, and are renewed every 10 s.` + quarantineOff + account,
	scenes: []scene{
		{title: "The only server forgets", on: onlyRedis, holders: two, play: func(s *stage) string {
			s.startServers(1)
			a, b := s.actor("A", role{}), s.actor("B", role{})
			a.beginDeposit()
			b.refused()
			forget(s, 0)
			s.showKeys(nobody)
			s.breakIn(a, b)
			a.say("has no loss signal yet: distlock asks the server again at the next renewal")
			return fmt.Sprintf("For %s after B got the lock, distlock still told A that it was the holder.", short(a.lost().Sub(b.grant.End)))
		}},
		{title: "The only server forgets", on: consensus, holders: twoNewTokens, play: tokensStartAgain},
		{title: "The only server forgets; quarantine", on: onlyRedis, holders: one, play: func(s *stage) string {
			s.note(quarantineNote)
			s.startServers(1)
			a, b := s.actor("A", quarantined), s.actor("B", quarantined)
			a.waitOutQuarantine("new")
			a.read()
			forget(s, 0)
			s.showKeys(nobody)
			b.waitOutQuarantine("restarted")
			return "The server granted nothing until all leases from before its restart were over. " + s.toldFirst(a, b)
		}},
		{title: "One of several servers forgets", on: onlyRedlock, holders: one, play: func(s *stage) string {
			s.startServers(redlockNodes)
			a, b := s.actor("A", role{}), s.actor("B", role{})
			a.beginDeposit()
			s.showKeys("A A A A A")
			forget(s, 2)
			s.showKeys("A A - A A")
			s.keptOut(a, b)
			return "A still had a majority."
		}},
		{title: "One of several servers forgets", on: consensus, holders: one, play: followerForgets},
		{title: "A node forgets; the holder has 3 of 5", on: onlyRedlock, holders: two, play: func(s *stage) string {
			s.startServers(redlockNodes)
			a, b := s.actor("A", role{Cuttable: true}), s.actor("B", role{})
			a.beginDepositOnThree()
			b.refused()
			forget(s, 2)
			s.showKeys("A A - - -")
			s.breakIn(a, b)
			return "Node 3 forgot its vote for A, and voted for B."
		}},
		{title: "The same, but the node stays down for a TTL", on: onlyRedlock, holders: one, play: delayedRestart},
		{title: "The same, but the node is in quarantine", on: onlyRedlock, holders: one, play: quarantinedNode},
		{title: "A server restarts with appendfsync always", on: bothRedis, holders: one, play: durableRestart},
	},
	answer: "A server that forgets a lock can grant it twice, unless enough other servers remember it or it stays down or in distlock's default quarantine until the lease is over; " +
		"a server that syncs each change to disk keeps its locks through a restart.",
}

// forget restarts a server without its data.
func forget(s *stage, i int) {
	s.killServer(i)
	s.restartServer(i, false)
}

func tokensStartAgain(s *stage) string {
	s.note("Here a token comes from the position of a write in the server's log. The lock has been in use for a while.")
	s.startServers(1, longSessions)
	a, b := s.actor("A", role{Cuttable: true}), s.actor("B", role{})
	for range 20 {
		a.must(request{Op: opLock, Wait: patience})
		a.must(request{Op: opUnlock})
	}
	a.beginDeposit()
	b.refused()
	b.stop() // it starts again after the server, with a new session
	b.say("is shut down for a while")
	a.links[0].Cut()
	s.fault("A is cut off from the server; otherwise it would soon learn of the restart")
	forget(s, 0)

	b = s.actor("B", role{})
	b.lock()
	b.tell(kindQuery, "tries to read the balance")
	b.mustFail(request{Op: opRead}, fence.ErrStale)
	s.tell(kindHarm, "database", "REFUSES B, the rightful holder, at the fence: its token is smaller than A's")
	b.unlock()
	s.say("operator", "restarts B with a larger generation, a number that the fence compares before the token")
	s.breakIn(a, s.actor("B", role{Generation: 1}))
	return "The lock was lost, and the tokens started again. The fence kept the data safe, but it needed an operator."
}

func followerForgets(s *stage) string {
	s.startServers(3, longSessions)
	a := s.actor("A", role{})
	a.beginDeposit()
	leader := s.leader()
	i := (leader + 1) % 3
	name := s.serverName(i)
	if s.backend == onEtcd {
		s.killServer(i)
		err := s.servers.members[i].Fault().Restart(s.ctx, false)
		s.expect(errors.Is(err, testbed.ErrExited), "%s should refuse to start, but its start returned: %v", name, err)
		s.say(name, "starts again, without its data, and exits")
		s.keptOut(a, s.actor("B", role{Addrs: s.servers.addrs[leader : leader+1]}))
		return "etcd does not let a member come back without its data. The other two knew the lock."
	}
	forget(s, i)
	b := s.actor("B", role{Addrs: s.servers.addrs[i : i+1]})
	b.say("connects to %s", name)
	s.keptOut(a, b)
	return "The server copied the data from the leader before it served anybody."
}

func delayedRestart(s *stage) string {
	s.note("The TTL, the length of a lease, is %s here. A gets its loss signal a tenth of that before the end.", short(shortTTL))
	s.startServers(redlockNodes)
	a, b := s.actor("A", role{TTL: shortTTL, Cuttable: true}), s.actor("B", role{NodeTimeout: nodeTimeout})
	a.beginDepositOnThree()
	s.killServer(2)
	a.say("cannot renew: it reaches only 2 of 5 nodes")
	downtime := time.After(shortTTL)
	b.wait()
	receive(s, downtime)
	s.restartServer(2, false)
	return "While node 3 was down, it could not vote for B. So B had to wait until A's other keys expired. " + s.toldFirst(a, b)
}

func quarantinedNode(s *stage) string {
	s.note(quarantineNote)
	s.startServers(redlockNodes)
	cuttable := quarantined
	cuttable.Cuttable = true
	a, b := s.actor("A", cuttable), s.actor("B", quarantined)
	s.say("A", "waits until the first quarantine of the new nodes is over")
	a.beginDepositOnThree()
	forget(s, 2)
	s.showKeys("A A - - -")
	b.wait()
	return "Node 3 was back at once, but did not vote. So B had to wait until A's other keys expired. " + s.toldFirst(a, b)
}

func durableRestart(s *stage) string {
	s.note("With this setting, Redis writes each change to disk before it answers. " +
		"The demo only kills the process. It does not test a power failure.")
	s.startServers(usualSize[s.backend], testbed.Durable())
	a, b := s.actor("A", role{Cuttable: true}), s.actor("B", role{})
	i, keys, begin := 0, "A", a.beginDeposit
	if s.backend == onRedlock {
		i, keys, begin = 2, "A A A - -", a.beginDepositOnThree
	}
	begin()
	s.killServer(i)
	s.restartServer(i, true)
	s.showKeys(keys)
	s.keptOut(a, b)
	return "The lock survived the restart."
}
