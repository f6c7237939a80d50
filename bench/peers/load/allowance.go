package main

import "time"

// This file derives what a disturbance may cost from the way in which each backend reconnects. Its constants repeat
// those of the library, since a limit that followed the library would allow any change to it.

// An incident is a change, and what it has done to the servers.
type incident struct {
	change     change
	leaderless time.Duration // from the end of a leader until there was another
	frozen     bool          // the leader fell silent, and left its connections open
}

// usual is what an incident may add for the average Client, unless its protocol needs more.
var usual = demand{requests: 3, logins: 3, connections: 3}

// sentinelAllowance follows from the pool of go-redis, in which each unanswered request occupies a connection.
func sentinelAllowance(sentinels int, in incident) demand {
	const (
		requests = 3 // a renewal, a call, and the cleanup after a call that has timed out
		dials    = 2 // a dial outlives its request and is repeated once, so each may end in a connection
	)
	a := usual
	if in.change != failover { // a planned one leaves no request unanswered
		a.connections = requests * dials
	}
	switch in.change { // while the old primary does not follow the new one, each Sentinel must vote
	case failover:
		a.connections += float64(sentinels)
	case switchOff: // go-redis also asks all other Sentinels, and then subscribes at one
		a.connections += 2*float64(sentinels-1) + 1
	}
	a.logins = a.connections
	return a
}

// zooKeeperAllowance counts rounds, in which a Client tries each remaining server. It has no other way to learn
// that an election is over. Only the last connection gets as far as a login.
func zooKeeperAllowance(servers int, in incident) demand {
	const (
		backoff   = time.Second // mean pause between two rounds
		headStart = time.Second // a silent handshake is given up after one for each server
	)
	a := usual
	if in.change == pause { // there is no election
		return a
	}
	period := backoff
	if in.frozen { // the followers are silent too for most of the time
		period = time.Duration(servers) * headStart
	}
	rounds := 2 + in.leaderless.Seconds()/period.Seconds() // one when the followers hang up, and one after the election
	a.connections = rounds * float64(servers-1)
	if in.change == failover {
		// On a small machine, the CPU time for handshakes limits the connections even without a backoff. Attempts at the
		// stopped server cost none, so they show the number of rounds.
		a.refusals = rounds
	}
	return a
}

// etcdAllowance counts searches for a working member, each of which may connect to all members.
func etcdAllowance(members int, in incident) demand {
	a := usual
	if in.change == failover {
		// A restarted member has forgotten the tokens. So one search is for its stop, and one for the time in
		// which the fleet's logins slow all members down. gRPC also reconnects to that member.
		a.connections = float64(2*members + 1)
	}
	return a
}

// postgresAllowance follows from the connect_timeout of 2 s. A pause outlasts it. So do some logins when a whole fleet
// arrives at a new primary on a small machine, since the server starts a process for each.
func postgresAllowance(servers int) demand {
	const (
		requests = 2 // a renewal, and the calls, which connect one at a time
		attempts = 2 // the first may time out
	)
	a := usual
	a.connections = float64(servers + requests*attempts) // while no primary answers, a Client tries each server in vain
	a.logins = a.connections
	return a
}
