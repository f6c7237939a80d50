// Package redisaudit judges a deployment of Redis for distlock check.
package redisaudit

import (
	"context"
	"slices"
	"time"

	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/redistools"
)

// An Auditor judges the servers of a client with these settings.
type Auditor redistools.Settings

// A deployment is what an audit has learned about the servers, and how they replace a primary.
type deployment struct {
	servers   []*redistools.Server // primaries and replicas, since a replica may be promoted
	primaries []*redistools.Server
	replicas  int             // of the primary that has the most
	outage    time.Duration   // from a primary's failure to the promotion; 0 if unknown
	findings  []admin.Finding // those that only this kind of deployment has

}

func (dep *deployment) add(f ...admin.Finding) { dep.findings = append(dep.findings, f...) }

func (dep *deployment) addServer(s *redistools.Server, primary bool) {
	dep.servers = append(dep.servers, s)
	if primary {
		dep.primaries = append(dep.primaries, s)
	}
	n, _ := s.Replicas()
	dep.replicas = max(dep.replicas, n)
}

// Audit implements admin.Auditor.
func (a *Auditor) Audit(ctx context.Context, ttl time.Duration) []admin.Finding {
	var dep deployment
	t := terms{ttl, a.Quarantine}
	switch {
	case a.Sentinels != nil:
		dep = a.examineSentinels(ctx, t)
	case a.Sharded:
		dep = a.examineCluster(ctx, t)
	default:
		dep = a.examineServer(ctx)
	}
	for _, s := range dep.servers {
		s.Blind = a.Blind
	}
	dep.add(a.auditReplicaAck(dep)...)
	if dep.replicas > 0 && len(dep.servers) > 0 {
		dep.add(a.auditLostWrites(dep, t))
	}
	return slices.Concat(redistools.Audit(dep.servers, a.Quarantine), dep.findings)
}

// examineServer examines the one server that the client talks to.
func (a *Auditor) examineServer(ctx context.Context) (dep deployment) {
	ctx, cancel := context.WithTimeout(ctx, admin.AnswerTimeout)
	defer cancel()
	s, err := redistools.Examine(ctx, a.Address, a.Client, a.Layout)
	if err != nil {
		dep.add(admin.Failure.Unusable("servers", a.Address, err))
		return dep
	}
	dep.addServer(s, true)
	return dep
}

// auditReplicaAck finds the primaries that have too few replicas to grant a lock. During a quarantine,
// no trial shows that.
func (a *Auditor) auditReplicaAck(dep deployment) []admin.Finding {
	return admin.Merge(dep.primaries, func(s *redistools.Server) []admin.Finding {
		if n, known := s.Replicas(); known && n < a.ReplicaAck {
			return []admin.Finding{admin.Failure.Finding("replicas", "replica_ack is %d, but the number of connected replicas is %d, so no lock is granted", a.ReplicaAck, n).
				WithFix("connect more replicas; or make sure that no other server has been promoted, and then lower replica_ack in the URL")}
		}
		return nil
	})
}

// confirmedByAll reports whether no lock is granted before all replicas have it.
func (a *Auditor) confirmedByAll(dep deployment) bool {
	return dep.replicas > 0 && a.ReplicaAck == dep.replicas
}

// auditLostWrites judges what happens if a promoted replica lacks the latest locks.
func (a *Auditor) auditLostWrites(dep deployment, t terms) admin.Finding {
	const topic = "replicas"
	if a.confirmedByAll(dep) {
		return admin.Note.Finding(topic, "all replicas confirm each lock, so a failover loses none; but while one is down, no lock is granted or renewed")
	}
	if a.Quarantine.Length == 0 {
		return admin.Warning.Finding(topic, "a promoted replica may lack the latest locks, which then get a second holder").WithFix(redistools.UseQuarantine)
	}
	const text = "a promoted replica grants no locks for %v, which keeps a second holder out if the old primary stops within %v"
	pause := a.Quarantine.AfterPromotion()
	switch {
	case pause == t.lease():
		return admin.Warning.Finding(topic, "a quarantine of %v leaves no time for an old primary that still answers after a failover", pause).
			WithFix("put `ttl=%v&quarantine=%v` in the URL of all clients", pause, pause+quarantine.Overlap)
	case a.Quarantine.Chosen:
		return admin.Note.Finding(topic, text+"; the default allows %v", pause, pause-t.lease(), quarantine.Overlap)
	}
	return admin.OK.Finding(topic, text, pause, quarantine.Overlap)
}
