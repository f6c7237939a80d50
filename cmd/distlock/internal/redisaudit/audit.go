// Package redisaudit judges a deployment of Redis for distlock check.
package redisaudit

import (
	"context"
	"slices"
	"time"

	"example.com/distlock/internal/lib/admin"
	"example.com/distlock/internal/lib/redistools"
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

	// overlap is how long an old primary may answer after a promotion; see docs/deploying/redis-replicas.md. If the
	// servers do not say, it is the least that is certain, and checkOverlap says how to find out.
	overlap      time.Duration
	checkOverlap string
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

// enough returns the quarantine that fixes propose.
func (dep *deployment) enough(ttl time.Duration) time.Duration {
	if dep.replicas == 0 {
		return ttl
	}
	if dep.checkOverlap != "" {
		return ttl + max(dep.overlap, usualOverlap)
	}
	return ttl + dep.overlap
}

// usualOverlap is enough for Sentinel and for a Cluster with their default settings.
const usualOverlap = 15 * time.Second

// Audit implements admin.Auditor.
func (a *Auditor) Audit(ctx context.Context, ttl time.Duration) []admin.Finding {
	var dep deployment
	switch {
	case a.Sentinels != nil:
		dep = a.examineSentinels(ctx, ttl)
	case a.Sharded:
		dep = a.examineCluster(ctx, ttl)
	default:
		dep = a.examineServer(ctx)
	}
	if a.confirmedByAll(dep) {
		dep.overlap, dep.checkOverlap = 0, ""
	}
	dep.add(a.auditReplicaAck(dep)...)
	if dep.replicas > 0 {
		dep.add(a.auditLostWrites(dep, ttl))
	}
	return slices.Concat(redistools.Audit(dep.servers, a.Quarantine, dep.enough(ttl)), dep.findings)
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
	dep.checkOverlap = "ask whoever promotes the replicas how long an old primary may go on answering"
	return dep
}

// auditReplicaAck finds the primaries that have too few replicas to grant a lock. During a quarantine,
// no trial shows that.
func (a *Auditor) auditReplicaAck(dep deployment) []admin.Finding {
	return admin.Merge(dep.primaries, func(s *redistools.Server) []admin.Finding {
		if n, known := s.Replicas(); known && n < a.ReplicaAck {
			return []admin.Finding{admin.Failure.Finding("replicas", "replica_ack is %d, but the number of connected replicas is %d, so no lock is granted", a.ReplicaAck, n).
				WithFix("connect more replicas, or lower replica_ack in the URL")}
		}
		return nil
	})
}

// confirmedByAll reports whether no lock is granted before all replicas have it.
func (a *Auditor) confirmedByAll(dep deployment) bool {
	return dep.replicas > 0 && a.ReplicaAck == dep.replicas
}

// auditLostWrites judges what happens if a promoted replica lacks the latest locks.
func (a *Auditor) auditLostWrites(dep deployment, ttl time.Duration) admin.Finding {
	const topic = "replicas"
	switch q := a.Quarantine.Length; {
	case a.confirmedByAll(dep):
		return admin.Note.Finding(topic, "all replicas confirm each lock, so a failover loses none; but while one is down, no lock is granted or renewed")
	case q == 0:
		return admin.Warning.Finding(topic, "a promoted replica may lack the latest locks, which then get a second holder").
			WithFix("%s", redistools.QuarantineFix(dep.enough(ttl), dep.servers...))
	case q < ttl+dep.overlap:
		return admin.Warning.Finding(topic, "a quarantine of %v is too short, since an old primary may still grant locks after a failover", q).
			WithFix("put `ttl=%v&quarantine=%v` in the URL of all clients", ttl, dep.enough(ttl))
	case dep.checkOverlap != "":
		return admin.Unknown.Finding(topic, "the quarantine suffices if an old primary answers for at most %v after a failover", q-ttl).
			WithFix("%s", dep.checkOverlap)
	default:
		return admin.OK.Finding(topic, "the quarantine of %v outlasts the locks that a failover loses", q)
	}
}
