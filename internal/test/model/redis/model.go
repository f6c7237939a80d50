package redis

import "fmt"

// A deployment has the settings of servers and clients, and the faults that can happen.
type deployment struct {
	clients []rule // in the order in which they acquire the lock, which has room for all but one
	ttl     ticks
	fixed   bool // holders read their leases instead of renewing them
	policy
	replicaAck int
	check      primaryCheck
	without    safeguard

	detection ticks // the least time from the loss of the replicas to the promotion
	demotion  ticks // the old primary answers for at most this long after the promotion
	maxLag    ticks // it refuses writes when no replica has acknowledged for longer

	straggler bool // the second replica may still follow the old primary after the promotion
	lateAcks  bool // an acknowledgement may arrive long after it was sent, as at a primary that was frozen
	joins     bool // the first replica may connect again, or for the first time, before its promotion
	redlock   bool // the primary is one of three nodes
	reboots   bool // the old primary crashes, and may boot after the promotion; demotion then counts from the boot

	marks     bool // holders may mark the name as done
	credulous bool // clients believe a primary that refuses writes; this control shows why distlock does not
}

// A rule says when a client's scripts grant a lock whose last holder has expired.
type rule int

const (
	// atOnce grants it at once, and keeps no record of leases. It is the rule of Redlock, and the control for Redis.
	atOnce rule = iota
	// byAck first lets the replicas acknowledge a write; see redisbackend/quarantine.go.
	byAck
	// byLag is the simpler alternative: it grants a lock if an acknowledgement has just arrived.
	byLag
)

const (
	oldPrimary = iota
	newPrimary // the first replica, until it is promoted
	secondNode
	thirdNode
)

const maxClients = 3

// A state is comparable, and counts times from now. So there are only finitely many.
type state struct {
	clients  [maxClients]client
	keys     [thirdNode + 1][maxClients]ticks // on each server, until each client's lease expires
	records  [maxClients]leaseRecord          // on the old primary
	replicas [2]replica
	promoted bool
	age      ticks // of the promotion
	informed int8  // Sentinels that name the new primary
	trust    ticks // for this long, the evidence for the old primary counts
	life     life
	back     ticks                // how long ago the old primary has returned
	marked   [newPrimary + 1]bool // on each primary
}

// A leaseRecord is what takeover.lua remembers of a lease.
type leaseRecord struct {
	expires ticks // earlier than the key, if a renewal was not recorded
	void    ticks // from then on it delays no grant
}

// A life is the state of the old primary's process.
type life int8

const (
	running life = iota
	crashed
	returned // it has booted, and believes that it is the primary
)

// A client acquires the lock at most once, since each attempt has a new owner.
type client struct {
	acquired bool
	lease    ticks // it holds the lock for this long
}

type replica struct {
	link      link
	gone      ticks // how long it has not followed the old primary
	lag       ticks // the age of its last acknowledgement, as the old primary sees it
	confirmed bool  // it has acknowledged a write that came after the last expiry
}

type link int8

const (
	following link = iota
	silent         // the old primary still lists the replica
	closed
)

// A quorum is a set of servers whose answers suffice for a client.
type quorum struct {
	name    string
	servers []int
}

func (d deployment) quorums() []quorum {
	if !d.redlock {
		return []quorum{{"the old primary", []int{oldPrimary}}, {"the new primary", []int{newPrimary}}}
	}
	return []quorum{
		{"the old primary and node 2", []int{oldPrimary, secondNode}},
		{"the old primary and node 3", []int{oldPrimary, thirdNode}},
		{"the new primary and node 2", []int{newPrimary, secondNode}},
		{"the new primary and node 3", []int{newPrimary, thirdNode}},
		{"nodes 2 and 3", []int{secondNode, thirdNode}},
	}
}

// explore returns the shortest way to a bad state, or nil, and the number of states that it has seen.
func (d deployment) explore(bad func(*state) bool) (way []string, states int) {
	return explore(state{}, d.steps(), d.forget, bad)
}

func (d deployment) steps() (steps []step[state]) {
	add := func(name string, do func(*state) bool) { steps = append(steps, step[state]{name, do}) }
	add("time passes", d.tick)
	add("replica 1 catches up", replicate)
	add("replica 1 is promoted", d.promote)
	steps = append(steps, d.checkSteps()...)
	if d.joins {
		add("replica 1 connects", func(s *state) bool { s.replicas[0] = replica{}; return !s.promoted && s.life == running })
	}
	if d.reboots {
		add("the old primary crashes", crash)
		add("the old primary boots with its data", boot)
		add("the old primary boots without its data", func(s *state) bool { s.emptyOldPrimary(); return boot(s) })
		add("replica 2 follows the old primary again", func(s *state) bool {
			s.replicas[1] = replica{}
			return d.straggler && s.life == returned
		})
	}
	for r := range 2 {
		name := fmt.Sprint("replica ", r+1)
		add(name+" acknowledges", func(s *state) bool { return s.replicas[r].acknowledge() })
		add(name+" is cut off", func(s *state) bool { return s.replicas[r].leave(silent) })
		add(name+" disconnects", func(s *state) bool { return s.replicas[r].leave(closed) })
		if d.lateAcks {
			add("an old acknowledgement of "+name+" arrives", func(s *state) bool { s.replicas[r].lag = 0; return true })
		}
	}
	for c := range d.clients {
		name := string(rune('A' + c))
		for _, q := range d.quorums() {
			add(name+" acquires on "+q.name, func(s *state) bool { return d.acquire(s, c, q) })
			if d.fixed {
				add(name+" reads its lease on "+q.name, func(s *state) bool { return d.read(s, c, q) })
			} else {
				add(name+" renews on "+q.name, func(s *state) bool { return d.renew(s, c, q) })
			}
			add(name+" releases on "+q.name, func(s *state) bool { return d.release(s, c, q) })
			if d.marks {
				add(name+" marks on "+q.name, func(s *state) bool { return d.mark(s, c, q.servers[0]) })
			}
		}
		if d.redlock {
			add(name+" refills the new primary", func(s *state) bool { return d.refill(s, c) })
		}
	}
	return steps
}

func (d deployment) tick(s *state) bool {
	if d.newsIsDue(s) {
		return false
	}
	s.trust.fall()
	for c := range d.clients {
		if s.records[c].expires == 1 {
			s.replicas[0].confirmed, s.replicas[1].confirmed = false, false
		}
		for server := range s.keys {
			s.keys[server][c].fall()
		}
		s.records[c].expires.fall()
		s.records[c].void.fall()
		s.clients[c].lease.fall()
	}
	for i := range s.replicas {
		if r := &s.replicas[i]; r.link != following {
			r.gone.rise(d.detection)
			r.lag.rise(1, d.maxLag+1, d.check.patience+1)
		}
	}
	if s.promoted {
		s.age.rise(d.pause(), d.demotion+1)
	}
	if s.life == returned {
		s.back.rise(d.length, d.demotion+1)
	}
	return true
}

func replicate(s *state) bool {
	s.keys[newPrimary], s.marked[newPrimary] = s.keys[oldPrimary], s.marked[oldPrimary]
	return s.replicas[0].link == following
}

func (r *replica) acknowledge() bool {
	r.confirmed = true
	return r.link == following
}

func (r *replica) leave(how link) bool {
	r.link = max(r.link, how)
	return true
}

// promote is the moment from which clients can use the new primary.
func (d deployment) promote(s *state) bool {
	left := func(r replica) bool { return r.link != following && r.gone >= d.detection }
	if s.promoted = true; d.check.on {
		s.informed = max(s.informed, 1)
	}
	return left(s.replicas[0]) && (left(s.replicas[1]) || d.straggler) && (!d.reboots || s.life == crashed)
}

func crash(s *state) bool {
	was := s.life
	s.life, s.replicas[0].link, s.replicas[1].link = crashed, closed, closed
	return was == running
}

func boot(s *state) bool {
	was := s.life
	s.life = returned
	return was == crashed && s.promoted
}

func (s *state) emptyOldPrimary() {
	s.keys[oldPrimary], s.records, s.marked[oldPrimary] = [maxClients]ticks{}, [maxClients]leaseRecord{}, false
}

// demoted reports whether the old primary has become a replica.
func (d deployment) demoted(s *state) bool {
	if d.reboots {
		return s.back > d.demotion
	}
	return s.age > d.demotion
}

// posesAsPrimary reports whether the old primary answers, and does not say READONLY.
func (d deployment) posesAsPrimary(s *state) bool { return s.life != crashed && !d.demoted(s) }

func (d deployment) acquire(s *state, c int, q quorum) bool {
	for _, server := range q.servers {
		if !d.hasRoom(s, server) || server == newPrimary && s.age < d.pause() || server == oldPrimary && !d.mayTakeOver(s, c) {
			return false
		}
	}
	return !s.clients[c].acquired && (c == 0 || s.clients[c-1].acquired) && d.extend(s, c, q)
}

func (d deployment) hasRoom(s *state, server int) bool {
	return count(s.keys[server][:], func(left ticks) bool { return left > 0 }) < d.limit()
}

func (d deployment) limit() int { return len(d.clients) - 1 }

// mayTakeOver applies a client's rule on the old primary.
func (d deployment) mayTakeOver(s *state, c int) bool {
	if s.life == returned { // it has a new replication ID, and has had no replica
		return s.back >= d.length
	}
	switch d.clients[c] {
	case byLag:
		return s.hasReplica(0)
	case byAck:
		unconfirmed := count(s.replicas[:], func(r replica) bool { return r.link != closed && !r.confirmed })
		return !s.hasExpiredRecord() || s.hasReplica(never) && unconfirmed == 0
	}
	return true
}

func (s *state) hasExpiredRecord() bool {
	return count(s.records[:], func(r leaseRecord) bool { return r.expires == 0 && r.void > 0 }) > 0
}

func (s *state) hasReplica(maxLag ticks) bool {
	return count(s.replicas[:], func(r replica) bool { return r.link != closed && r.lag <= maxLag }) > 0
}

func (d deployment) renew(s *state, c int, q quorum) bool {
	for _, server := range q.servers {
		if s.keys[server][c] == 0 {
			return false
		}
	}
	return s.clients[c].lease > 0 && d.extend(s, c, q)
}

// read confirms a fixed lease.
func (d deployment) read(s *state, c int, q quorum) bool {
	left := d.ttl
	for _, server := range q.servers {
		if d.without != readsNeedWrites && (!d.writable(s, server) || server == oldPrimary && !d.wait(s) || !d.trusts(s, server)) {
			return false
		}
		if server == oldPrimary && !d.posesAsPrimary(s) || server == newPrimary && !s.promoted {
			return false
		}
		left = min(left, s.keys[server][c])
	}
	held := s.clients[c].lease > 0
	s.clients[c].lease = min(left, d.hold())
	return held
}

// hold returns how long a holder goes on after a confirmation.
func (d deployment) hold() ticks {
	if d.length == 0 || d.without == holderLimit {
		return d.ttl
	}
	return min(d.ttl, d.length)
}

// recordLease notes a grant or renewal on the old primary. By default, only a primary with a replica begins to do so.
func (d deployment) recordLease(s *state, c int) {
	recording := s.records != [maxClients]leaseRecord{} && d.without != lastingRecords
	if d.clients[c] != byAck || !d.chosen && !s.hasReplica(never) && !recording {
		return
	}
	overlap, kept := d.pause()-d.hold(), 2*d.pause()
	if d.without == lastingRecords {
		kept = d.pause()
	}
	s.records[c] = leaseRecord{expires: d.ttl, void: min(d.ttl+overlap, kept)}
}

// extend writes a lease of one TTL. The client counts it only if enough replicas confirm it, and if it trusts the server.
func (d deployment) extend(s *state, c int, q quorum) bool {
	confirmed := true
	for _, server := range q.servers {
		if !d.writable(s, server) {
			return false
		}
		s.keys[server][c] = d.ttl
		if server == oldPrimary {
			d.recordLease(s, c)
			confirmed = d.wait(s)
		}
		confirmed = confirmed && d.trusts(s, server)
	}
	s.clients[c].acquired = true
	if confirmed {
		s.clients[c].lease = d.hold()
	}
	return true
}

// wait is WAIT on the old primary. In the worst case, the replica that will be promoted answers last.
func (d deployment) wait(s *state) bool {
	followers := count(s.replicas[:], func(r replica) bool { return r.link == following })
	if followers == d.replicaAck && s.replicas[0].link == following {
		replicate(s)
	}
	return followers >= d.replicaAck
}

func (d deployment) writable(s *state, server int) bool {
	switch server {
	case oldPrimary:
		return d.posesAsPrimary(s) && (d.maxLag == never || s.hasReplica(d.maxLag))
	case newPrimary:
		return s.promoted
	}
	return true
}

func (d deployment) release(s *state, c int, q quorum) bool {
	s.clients[c].lease = 0
	for _, server := range q.servers {
		if d.writable(s, server) {
			s.keys[server][c] = 0
			if server == oldPrimary {
				s.records[c] = leaseRecord{}
			}
		}
	}
	return true
}

func (d deployment) mark(s *state, c, server int) bool {
	s.marked[server] = true
	return s.clients[c].lease > 0 && s.keys[server][c] > 0 && d.writable(s, server)
}

// refill is how Redlock gives a lock back to a node that has lost it.
func (d deployment) refill(s *state, c int) bool {
	free := d.hasRoom(s, newPrimary)
	s.keys[newPrimary][c] = s.clients[c].lease
	return s.promoted && free
}

// forget clears what no later step can read, so that fewer states differ.
func (d deployment) forget(s *state) {
	for c, r := range s.records {
		if r.void <= r.expires {
			s.records[c] = leaseRecord{}
		}
	}
	for i := range s.replicas {
		r := &s.replicas[i]
		r.confirmed = r.confirmed && r.link != closed && s.hasExpiredRecord()
		if r.link == closed {
			r.lag = 0
		}
		if s.promoted {
			r.gone = 0
		}
	}
	if d.demoted(s) {
		s.emptyOldPrimary()
		s.replicas, s.trust = [2]replica{{link: closed}, {link: closed}}, 0
	}
}

func (d deployment) tooManyHolders(s *state) bool {
	return count(s.clients[:], func(c client) bool { return c.lease > 0 }) > d.limit()
}

func count[T any](all []T, match func(T) bool) (n int) {
	for _, one := range all {
		if match(one) {
			n++
		}
	}
	return n
}
