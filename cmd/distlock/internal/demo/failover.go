package demo

import (
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/redisbackend"
)

var failover = story{
	name:     "failover",
	question: "What if the server dies just after it has granted the lock?",
	setting: `A Redis server, the primary, answers first and copies the write to its standby servers, the
		replicas, later. If it dies, a replica takes over.
		With "WAIT 1 100" (distlock's option ReplicaAck), a
		client waits up to 100 ms until one replica has the write. The other backends write to a majority
		of their servers before they grant a lock.` + quarantineOff + account,
	scenes: []scene{
		{title: "A server dies after the grant", on: onlyRedis, holders: two, play: func(s *stage) string {
			s.note("Tokens come from the server's clock, so they keep growing unless the replica's clock is behind.")
			link := replicate(s, 1)
			a, b := s.actor("A", role{}), s.actor("B", role{})
			lag(s, link)
			a.beginDeposit()
			b.refused()
			s.breakIn(a, promote(s, nobody, role{}))
			return "The lock died with the primary. Only the fence saved B's deposit."
		}},
		{title: "WAIT 1; the replica lags", on: onlyRedis, holders: one, play: func(s *stage) string {
			link := replicate(s, 1)
			a := s.actor("A", replicaAck)
			lag(s, link)
			r := a.call(request{Op: opTry})
			s.expect(r.Err != "", "A got a lock that no replica has")
			s.expect(strings.Contains(r.Err, "0 of 1 replicas"), "A: %s", r.Err)
			a.tell(kindReply, "does not get the lock: WAIT says that no replica has it after 100 ms")
			b := promote(s, nobody, role{})
			b.lock()
			s.soleHolder(b, openingBalance)
			return "A never believed in a lock that only the primary knew. The price: with WAIT, nobody gets a lock while no replica answers."
		}},
		{title: "WAIT 1; the replica has confirmed", on: onlyRedis, holders: one, play: func(s *stage) string {
			replicate(s, 1)
			a := s.actor("A", replicaAck)
			a.beginDeposit()
			promote(s, "A", role{}).refused()
			a.check()
			a.write(depositOfA)
			s.expectBalances(openingBalance+depositOfA, openingBalance+depositOfA)
			s.holders = one
			return "The lock survived the primary."
		}},
		{title: "WAIT 1; another replica has confirmed", on: onlyRedis, holders: two, play: func(s *stage) string {
			link := replicate(s, 2)
			a, b := s.actor("A", replicaAck), s.actor("B", role{})
			lag(s, link)
			a.beginDeposit()
			b.refused()
			s.expect(s.owner(2) == "A", "replica 2 does not have the lock")
			s.say("replica 2", "confirmed the key before A got the lock")
			s.killServer(2)
			s.breakIn(a, promote(s, nobody, role{}))
			return "WAIT helps only if a replica that has confirmed the lock is promoted."
		}},
		{title: "min-replicas-to-write 1; the replica lags", on: onlyRedis, holders: two, play: minReplicas},
		{title: "Quarantine; the replica lags", on: onlyRedis, holders: one, play: func(s *stage) string {
			s.note(quarantineNote)
			link := replicate(s, 1)
			a := s.actor("A", quarantined)
			lag(s, link)
			a.waitOutQuarantine("new")
			a.read()
			b := promote(s, nobody, quarantined)
			b.waitOutQuarantine("promoted")
			return "The lock died with the primary, but the new one granted nothing until A's lease was over. " + s.toldFirst(a, b)
		}},
		{title: "A server dies after the grant", on: onlyRedlock, holders: one, play: func(s *stage) string {
			s.startServers(redlockNodes)
			a, b := s.actor("A", role{}), s.actor("B", role{NodeTimeout: nodeTimeout})
			a.beginDeposit()
			s.killServer(0)
			s.showKeys("down A A A A")
			s.keptOut(a, b)
			return "A still had the key on 4 of 5 nodes."
		}},
		{title: "A server dies after the grant", on: consensus, holders: one, play: func(s *stage) string {
			s.startServers(3, longSessions)
			a, b := s.actor("A", role{}), s.actor("B", role{})
			a.beginDeposit()
			leader := s.leader()
			s.say(s.serverName(leader), "is the leader")
			s.killServer(leader)
			s.say(s.serverName(s.leader()), "is elected as the new leader")
			s.keptOut(a, b)
			return "Most servers had stored the lock before A was told, so the new leader knew it."
		}},
	},
	answer: "A Redis failover can lose a lock, which WAIT and min-replicas-to-write make rarer but do not rule out; " +
		"distlock's default quarantine then keeps the second holder out, and on Redlock, ZooKeeper and etcd the death of one server lets none in.",
}

var replicaAck = role{ReplicaAck: redisbackend.ReplicaAck{N: 1, Timeout: 100 * time.Millisecond}}

// replicate starts a primary with n replicas; testbed.RedisPair has only one.
// It returns the link of the first replica.
func replicate(s *stage, n int) *faultproxy.Proxy {
	s.startServers(1 + n)
	var links []*faultproxy.Proxy
	for i, replica := range s.servers.nodes[1:] {
		links = append(links, s.proxy(s.servers.addrs[0]))
		host, port, err := net.SplitHostPort(links[i].Addr())
		s.must(err)
		s.must(replica.Do(s.ctx, "REPLICAOF", host, port).Err())
	}
	primary := s.servers.nodes[0].Conn()
	defer primary.Close()
	s.until("the replicas are in sync", func() bool {
		s.must(primary.Incr(s.ctx, "probe").Err())
		return primary.Wait(s.ctx, n, 100*time.Millisecond).Val() == int64(n)
	})
	return links[0]
}

func lag(s *stage, link *faultproxy.Proxy) {
	link.Cut()
	s.annotate(1, "gets no copies")
	s.fault("the primary's writes no longer reach replica 1")
}

// promote replaces the primary with the first replica, where the key must have this owner. It
// starts a new process for B there.
func promote(s *stage, owner string, r role) (b *actor) {
	s.killServer(0)
	s.must(s.servers.members[1].Fault().Promote(s.ctx))
	s.update(func() { s.primary = 1 })
	s.annotate(1, "new primary")
	s.expect(s.owner(1) == owner, "the key on the replica has the owner %q, not %q", s.owner(1), owner)
	if owner == nobody {
		s.say("replica 1", "becomes the primary. It has no key for the lock")
	} else {
		s.say("replica 1", "becomes the primary. It has %s's key", owner)
	}
	r.Addrs = s.servers.addrs[1:2]
	b = s.actor("B", r)
	b.say("connects to the new primary, without WAIT")
	return b
}

func minReplicas(s *stage) string {
	s.note("The primary refuses writes when its replica has been silent for more than 2 s, counted in whole seconds " +
		"(min-replicas-max-lag; the default is 10 s).")
	link := replicate(s, 1)
	primary := s.servers.nodes[0]
	s.must(primary.ConfigSet(s.ctx, "min-replicas-max-lag", "2").Err())
	s.must(primary.ConfigSet(s.ctx, "min-replicas-to-write", "1").Err())
	a, b := s.actor("A", role{}), s.actor("B", role{})
	lag(s, link)
	start := time.Now()
	a.beginDeposit()
	b.refused()
	s.until("the primary refuses writes", func() bool { return redis.HasErrorPrefix(primary.Incr(s.ctx, "probe").Err(), "NOREPLICAS") })
	window := time.Since(start)
	s.say("primary", "notices the lag, and refuses all further writes (NOREPLICAS)")
	s.breakIn(a, promote(s, nobody, role{}))
	return fmt.Sprintf("The setting limits the danger to a window, here %s. A's lock fell into it.", short(window))
}
