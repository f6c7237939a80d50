//go:build deployments && linux

package deployments

import (
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/torture"
)

// quarantinedHAProxy is the recipe of docs/deploying/redis-replicas.md#haproxy. Its quarantine is shorter, since a primary
// that is killed accepts no more writes.
func quarantinedHAProxy(t *testing.T, opts ...testbed.Option) deployment {
	d := sentinelBehindHAProxy(t, append(opts, stopsAlone(), testbed.Durable())...).(haproxyDeployment)
	d.address.params.Set("quarantine", tortureTTL.String())
	d.sentinels = d.set.Sentinels() // so that restore rewrites the files from which the servers boot
	return d
}

// target has no cuts between zones, since HAProxy's connections would bypass them.
func (d haproxyDeployment) target(t *testing.T) torture.Target {
	target := d.newTarget(t, torture.Fault{Kind: "primary killed", Lane: "servers", Activity: torture.Always, Long: true, Cause: d.rebootPrimary})
	target.Servers = testbed.Addrs(d.proxies)
	return target
}

// rebootPrimary lets a primary come back after a failover, when its successor has locks and marks of its own.
func (d haproxyDeployment) rebootPrimary(s *torture.Step) {
	s.Voids(d.lostWrites())
	old := d.set.Primary(s.T)
	s.Describe("%s", old.Addr())
	next := admin(s.T, d.replace(s.T, old))

	s.Then("old primary returns")
	keepData := s.Rand.IntN(2) == 0 || old != d.servers[0] // without their files, the others would boot as replicas
	s.Describe("%s, with its data: %t", old.Addr(), keepData)
	time.Sleep(d.quarantine().Length + d.ttl())
	old.Restart(s.T, keepData)
	// A busy machine can take so long that the Sentinels have demoted the server.
	within(d.ttl(), func() bool { return d.uses("2") })
	for end := time.Now().Add(s.Length); time.Now().Before(end); time.Sleep(d.ttl() / 6) { // only new connections reach it
		must(s.T, next.ClientKillByFilter(s.T.Context(), "USER", d.workerUser()).Err())
	}
	d.heal(s.T)
}
