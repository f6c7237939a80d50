//go:build deployments && linux

package deployments

import (
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/torture"
)

// memberFaults returns the faults of etcd's and ZooKeeper's members. None suspends a promise.
func (q quorum) memberFaults() []torture.Fault {
	victim := func(s *torture.Step) *testbed.Server {
		if s.Rand.IntN(2) == 0 {
			return q.cluster.Leader(s.T)
		}
		return torture.Pick(s.Rand, q.cluster.Servers())
	}
	faults := []torture.Fault{
		freezeServers("server frozen", "servers", func(s *torture.Step) []*testbed.Server { return []*testbed.Server{victim(s)} }),
		freezeServers("majority frozen", "servers", func(s *torture.Step) []*testbed.Server {
			servers, spared := q.cluster.Servers(), s.Rand.IntN(members)
			return append(servers[:spared], servers[spared+1:]...)
		}),
		{Kind: "server killed", Lane: "servers", Cause: func(s *torture.Step) { restartServer(s, victim(s), true) }},
		{Kind: "all servers killed", Lane: "servers", Cause: func(s *torture.Step) {
			for _, server := range q.cluster.Servers() {
				server.Kill(s.T)
			}
			s.Wait()
			q.cluster.Restart(s.T)
		}},
		{Kind: "server cut off", Lane: "servers", Cause: func(s *torture.Step) {
			server := victim(s)
			s.Describe("%s, but not from its clients", server.Addr())
			defer q.cluster.Cut(s.T, server)()
			s.Wait()
		}},
		{Kind: "servers far apart", Lane: "servers", Cause: func(s *torture.Step) {
			// ZooKeeper's exclusion assumes less than a sixteenth of the session timeout.
			d := time.Duration(s.Rand.Int64N(int64(tortureTTL / 32)))
			s.Describe("by %v", d)
			must(s.T, q.cluster.Delay(d))
			s.Wait()
			must(s.T, q.cluster.Delay(0))
		}},
	}
	if q.balancer == nil { // otherwise no worker has a link to a member
		faults = append(faults, q.cutZone(victim), q.cutZone(func(s *torture.Step) *testbed.Server { return q.cluster.Leader(s.T) }))
	}
	for i, f := range faults {
		faults[i] = q.recovering(f)
	}
	return faults
}

// cutZone returns a fault that leaves some workers alone with the member that victim chooses.
func (q quorum) cutZone(victim func(*torture.Step) *testbed.Server) torture.Fault {
	return torture.Fault{Kind: zoneCut, Lane: "servers", Cause: func(s *torture.Step) {
		server := victim(s)
		defer q.cluster.Cut(s.T, server)()
		defer s.Split([]string{server.Addr()})()
		s.Wait()
	}}
}

// recovering makes f last until all members serve again.
func (q quorum) recovering(f torture.Fault) torture.Fault {
	cause := f.Cause
	f.Cause = func(s *torture.Step) {
		cause(s)
		q.waitServing(s.T)
	}
	return f
}

func (q quorum) waitServing(t testing.TB) {
	for _, s := range q.cluster.Servers() {
		insist(t, "waiting for a member", func() error { return s.Ping(briefly(t)) })
	}
}
