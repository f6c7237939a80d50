//go:build deployments

package deployments

import (
	"runtime"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
)

// This file has the disturbances of TestFleet, and derives what each may cost from the way in which its backend
// reconnects. The constants repeat those of the library, since a limit that followed the library would allow any change.

var fleetRows = []struct {
	name  string
	start func(*testing.T, *meter) fleetSetup
}{
	{"sentinel", sentinelFleet}, {"cluster", clusterFleet}, {"redlock", redlockFleet},
	{"zookeeper", zooKeeperFleet}, {"zookeeper-power-loss", zooKeeperPowerLossFleet},
	{"etcd", etcdFleet}, {"postgres", postgresStandbyFleet},
}

// usual is what a disturbance may add for the average Client, unless its protocol needs more.
var usual = demand{requests: 3, logins: 3, connections: 3}

func (d demand) withConnections(n float64) demand {
	d.connections = n
	return d
}

// longPause is too short for a failover of a Redis with slowDetection.
const longPause = 3 * time.Second

var slowDetection = testbed.DetectionTime(5 * time.Second)

func pauseFor(t *testing.T, s *testbed.Server, length time.Duration) {
	s.Pause(t)
	time.Sleep(length)
	s.Resume(t)
}

// switchOff silences servers for good, so it must be the last disturbance. The servers take turns at the two ways.
func (m *meter) switchOff(t *testing.T, servers ...*testbed.Server) {
	first := expect.NewDice(t).IntN(2)
	for i, s := range servers {
		if i%2 == first {
			m.shutDown(t, s)
		} else {
			m.cutPower(t, s)
		}
	}
}

// shutDown switches off a machine, which closes its connections first.
func (m *meter) shutDown(t *testing.T, s *testbed.Server) {
	m.hangDials(t, s)
	s.Kill(t)
}

// cutPower switches off a machine without closing its connections.
func (m *meter) cutPower(t *testing.T, s *testbed.Server) {
	m.hangDials(t, s)
	s.Pause(t)
}

func (m *meter) hangDials(t *testing.T, s *testbed.Server) {
	ended := make(chan struct{})
	t.Cleanup(func() { close(ended) })
	m.off.Store(s.Addr(), ended)
}

// In the pool of go-redis, each unanswered request occupies a connection.
func sentinelFleet(t *testing.T, m *meter) fleetSetup {
	const (
		requests  = 3 // a renewal, a call, and the cleanup after a call that has timed out
		dials     = 2 // a dial outlives its request and is repeated once, so each may end in a connection
		sentinels = 3
	)
	start := sentinel(redisSetup{acl: "redis", mutualTLS: true})
	d := start(t, slowDetection, testbed.RedisArgs("--min-replicas-to-write", "1", "--min-replicas-max-lag", "2")).(sentinelDeployment)
	return fleetSetup{deployment: d, disturbances: []disturbance{
		{"pause", func(t *testing.T) demand {
			pauseFor(t, d.set.Primary(t), longPause)
			return usual.withConnections(requests * dials)
		}},
		{"failover", func(t *testing.T) demand { // leaves no request unanswered, but each Sentinel must vote
			d.set.Failover(t)
			return usual.withConnections(usual.connections + sentinels)
		}},
		{"switch-off", func(t *testing.T) demand { // go-redis also asks all other Sentinels, and then subscribes at one
			m.switchOff(t, d.set.Primary(t), d.sentinels[0])
			return usual.withConnections(requests*dials + 2*(sentinels-1) + 1)
		}},
	}}
}

func clusterFleet(t *testing.T, m *meter) fleetSetup {
	d := cluster(redisSetup{acl: "cluster", mutualTLS: true})(t, slowDetection).(clusterDeployment)
	primary := func(t *testing.T) *testbed.Server { return d.set.Primary(t, d.key("", "held-0")) }
	return fleetSetup{deployment: d, disturbances: []disturbance{
		{"pause", func(t *testing.T) demand { pauseFor(t, primary(t), longPause); return usual }},
		{"failover", func(t *testing.T) demand { d.set.Failover(t, primary(t)); return usual }},
		{"switch-off", func(t *testing.T) demand { m.switchOff(t, primary(t)); return usual }},
	}}
}

func redlockFleet(t *testing.T, m *meter) fleetSetup {
	d := secureRedlock(t)
	endQuarantine(t, d.prefix, d.servers...)
	return fleetSetup{deployment: d, disturbances: []disturbance{
		{"pause", func(t *testing.T) demand { pauseFor(t, d.servers[0], longPause); return usual }},
		{"restart", func(t *testing.T) demand { d.servers[0].Stop(t); d.servers[0].Restart(t, true); return usual }},
		{"switch-off", func(t *testing.T) demand { m.switchOff(t, d.minority()...); return usual }},
	}}
}

// awaitElection returns how long it takes until another member than old leads.
func (q quorum) awaitElection(t *testing.T, old *testbed.Server) time.Duration {
	began := time.Now()
	q.cluster.NextLeader(t, old)
	t.Logf("the election has taken %v", time.Since(began)) // a slow one explains lost locks
	return time.Since(began)
}

// restartLeader returns the length of the election.
func (q quorum) restartLeader(t *testing.T) time.Duration {
	old := q.cluster.Leader(t)
	old.Stop(t)
	restarted := make(chan error, 1)
	go func() { restarted <- old.Fault().Restart(t.Context(), true) }()
	began := time.Now()
	q.cluster.Leader(t) // the old one may win again
	election := time.Since(began)
	must(t, <-restarted)
	return election
}

// zooKeeperRounds returns how often a Client tries each remaining server, since it learns only in that way that an
// election is over. One round comes when the followers hang up, and one after the election.
func zooKeeperRounds(election, period time.Duration) float64 {
	return 2 + election.Seconds()/period.Seconds()
}

func zooKeeperForFleet(t *testing.T) zooKeeperDeployment {
	oneHost := testbed.ZooKeeperConfig("maxClientCnxns=0") // all clients have the same address
	return zooKeeper(zooKeeperSetup{secure: true})(t, oneHost).(zooKeeperDeployment)
}

func zooKeeperFleet(t *testing.T, m *meter) fleetSetup {
	const backoff = time.Second // the mean pause between two rounds
	d := zooKeeperForFleet(t)
	return fleetSetup{deployment: d, disturbances: []disturbance{
		{"pause", func(t *testing.T) demand { pauseFor(t, d.cluster.Leader(t), longPause); return usual }},
		{"restart", func(t *testing.T) demand {
			n := zooKeeperRounds(d.restartLeader(t), backoff)
			each := usual.withConnections(n * (members - 1))
			// On a small machine, the CPU time for handshakes limits the connections even without a backoff. Attempts
			// at the stopped server cost none, so they show the number of rounds.
			each.refusals = n
			return each
		}},
		{"switch-off", func(t *testing.T) demand {
			old := d.cluster.Leader(t)
			m.shutDown(t, old)
			return usual.withConnections(zooKeeperRounds(d.awaitElection(t, old), backoff) * (members - 1))
		}},
	}}
}

// The followers wait 10 s for a leader that has lost power, and are silent too in that time.
func zooKeeperPowerLossFleet(t *testing.T, m *meter) fleetSetup {
	const headStart = time.Second // a silent handshake is given up after one for each server
	d := zooKeeperForFleet(t)
	return fleetSetup{deployment: d, size: d.affordableFleet(t), disturbances: []disturbance{
		{"switch-off", func(t *testing.T) demand {
			old := d.cluster.Leader(t)
			m.cutPower(t, old)
			return usual.withConnections(zooKeeperRounds(d.awaitElection(t, old), members*headStart) * (members - 1))
		}},
	}}
}

// affordableFleet returns how many Clients can keep their locks if the leader loses power. The manual allows
// 4 s for the election and the TLS handshakes. Here the members and the Clients share the cores for them.
func (d zooKeeperDeployment) affordableFleet(t *testing.T) int {
	const (
		budget = 4 * time.Second
		// Two rounds, and one more handshake with the server that has won the second.
		handshakes = 2*(members-1) + 1
	)
	handshake := patience
	for range 6 { // the JVMs are slow at first
		handshake = min(handshake, d.timeHandshake(t))
	}
	size := int(budget / (handshakes * handshake))
	t.Logf("a handshake takes %v, which is fast enough for %d Clients", handshake, size)
	return min(size, usualFleet)
}

// timeHandshake connects to all members at once, again and again. It returns the time divided by the connections.
func (d zooKeeperDeployment) timeHandshake(t *testing.T) time.Duration {
	const samples = 40 // for each member
	began := time.Now()
	var pinging sync.WaitGroup
	for _, s := range d.cluster.Servers() {
		pinging.Go(func() {
			for range samples {
				if err := s.Ping(t.Context()); err != nil { // makes a new connection
					t.Error(err)
					return
				}
			}
		})
	}
	pinging.Wait()
	return time.Since(began) / (samples * members)
}

// A pause of the leader must cause no login, since the hashes would keep the members from serving renewals.
func etcdFleet(t *testing.T, m *meter) fleetSetup {
	d := etcdSetup{login: byPassword}.start(t, testbed.EtcdMutualTLS())
	pause := func(length time.Duration) func(*testing.T) demand {
		return func(t *testing.T) demand {
			pauseFor(t, d.cluster.Leader(t), length)
			return demand{requests: usual.requests, connections: usual.connections}
		}
	}
	byProcess := map[int]float64{} // keeps the counts of members that were restarted or switched off
	return fleetSetup{
		deployment: d,
		size:       d.affordableFleet(t),
		ownClient:  func() *distlock.Client { return m.etcdWith(t, d.config(appUser), noLog) },
		logins: func(t *testing.T) (sum float64) {
			for _, s := range d.cluster.Servers() {
				if _, off := m.off.Load(s.Addr()); !off {
					n, err := s.EtcdLogins(t.Context())
					must(t, err)
					byProcess[s.PID()] = n
				}
			}
			for _, n := range byProcess {
				sum += n
			}
			return sum
		},
		disturbances: []disturbance{
			{"short-pause", pause(800 * time.Millisecond)},
			{"pause", pause(longPause)},
			// A restarted member has forgotten the tokens. So a Client searches all members once for its stop, and once
			// while the fleet's logins slow them down. gRPC also reconnects to that member.
			{"restart", func(t *testing.T) demand { d.restartLeader(t); return usual.withConnections(2*members + 1) }},
			{"tokens-revoked", func(t *testing.T) demand {
				_, err := d.root.UserChangePassword(t.Context(), appUser.name, appUser.password)
				must(t, err)
				return usual.withConnections(2 * members)
			}},
			{"switch-off", func(t *testing.T) demand { m.switchOff(t, d.cluster.Leader(t)); return usual }},
		},
	}
}

// affordableFleet returns how many Clients can keep their locks if all must log in at once. Each login costs a bcrypt
// hash, and a Client may need several, since a member finishes the hash of a login that was given up. Locks are promised
// only if all hashes fit into half the TTL. The members share the cores, so a busy machine loses locks even in this fleet.
func (d etcdDeployment) affordableFleet(t *testing.T) int {
	login := patience
	for range 5 {
		began := time.Now()
		_, err := d.root.Authenticate(t.Context(), appUser.name, appUser.password)
		must(t, err)
		login = min(login, time.Since(began))
	}
	budget := defaultTTL.Seconds() / 2 * float64(runtime.GOMAXPROCS(0))
	size := int(budget / (usual.logins * login.Seconds()))
	t.Logf("a login takes %v, which is fast enough for %d Clients", login, size)
	return min(size, usualFleet)
}

// A pause outlasts the connect_timeout of 2 s. So do some logins when a whole fleet arrives at a new primary on a small
// machine, since the server starts a process for each.
func postgresStandbyFleet(t *testing.T, m *meter) fleetSetup {
	const (
		servers  = 2 // while no primary answers, a Client tries each in vain
		requests = 2 // a renewal, and the calls, which connect one at a time
		attempts = 2 // the first may time out
	)
	each := usual.withConnections(servers + requests*attempts)
	start := postgres(postgresSetup{standby: true})
	d := start(t, testbed.Durable(), testbed.PostgresTLS(), testbed.PostgresSettings("max_connections=1000")).(*postgresDeployment)
	return fleetSetup{deployment: d, disturbances: []disturbance{
		{"pause", func(t *testing.T) demand { pauseFor(t, d.primary, longPause); return each }},
		{"failover", func(t *testing.T) demand { d.primary.Stop(t); d.promote(t); d.heal(t); return each }},
		{"switch-off", func(t *testing.T) demand { m.switchOff(t, d.primary); d.promote(t); return each }},
	}}
}
