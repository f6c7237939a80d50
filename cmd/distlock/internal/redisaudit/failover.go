package redisaudit

import (
	"slices"
	"time"

	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/redistools"
)

// promotionTime is about how long a failover takes once the failure has been detected.
const promotionTime = 3 * time.Second

// A detector is the setting that says when a silent primary is replaced.
type detector struct {
	setting          string
	command, servers string  // the command changes the setting, on each of the servers
	factor           float64 // detection takes up to this many times the setting
	stopsPrimary     bool    // a primary that is cut off goes on for the time of the setting
}

// outlasts returns the longest outage that held locks survive. A holder renews after a third of its lease, and gives up
// the last tenth as its safety margin.
func outlasts(lease time.Duration) time.Duration { return lease - lease/3 - lease/10 }

// longest returns the longest setting with which held locks survive.
func (d detector) longest(lease time.Duration) time.Duration {
	return time.Duration(float64(max(outlasts(lease)-promotionTime, 0)) / d.factor).Truncate(time.Millisecond)
}

// outage returns how long a failover can take with a value of the setting.
func (d detector) outage(value time.Duration) time.Duration {
	return time.Duration(float64(value)*d.factor) + promotionTime
}

// audit judges a value of the setting.
func (d detector) audit(value time.Duration, t terms) admin.Finding {
	const topic = "failover"
	longest, outage := d.longest(t.lease()), d.outage(value)
	if value <= longest {
		return admin.OK.Finding(topic, "%s is %v, so held locks outlast a failover%s", d.setting, value, t.forJobs(outage))
	}
	f := admin.Warning.Finding(topic, "%s is %v, so a failover can take %v, and held locks can expire meanwhile", d.setting, value, admin.Seconds(outage))
	var overlap time.Duration
	if d.stopsPrimary {
		overlap = value
	}
	longer := t.lengthen(admin.Seconds(outage*9/5), overlap) // the factor of docs/deploying/choosing.md
	if longest < time.Second {                               // a busy server would be taken for dead
		return f.WithFix("%s", longer)
	}
	return f.WithFix("run `%s %s %d` on all %s; or %s; with the shorter timeout, any pause of that length causes a failover", d.command, d.setting, min(longest, 5*time.Second).Milliseconds(), d.servers, longer)
}

// auditFailover adds the findings on the time of a failover, and the obstacles to it. A short time
// helps only if there is no obstacle, and the new primary can renew locks.
func (a *Auditor) auditFailover(dep *deployment, t terms, timing, obstacles []admin.Finding) {
	const topic = "failover"
	needed, mayNeed := 0, a.ReplicaAck > 0
	for _, s := range dep.servers {
		n, known := s.NeededReplicas()
		needed, mayNeed = max(needed, n), mayNeed || n > 0 || !known
	}
	switch left := dep.fewestReplicas() - 1; {
	case left < needed:
		obstacles = append(obstacles, admin.Warning.Finding(topic, "min-replicas-to-write is %d, but after the next failover the number of replicas would be %d: "+
			"the new primary would refuse all writes until the old one is back", needed, left).
			WithFix("keep %d replicas connected to each primary", needed+1))
	case left < a.ReplicaAck:
		obstacles = append(obstacles, admin.Note.Finding(topic, "replica_ack is %d, but after the next failover the number of replicas would be %d: "+
			"no lock would be granted or renewed until the old primary is back", a.ReplicaAck, left))
	case mayNeed:
		obstacles = append(obstacles, dep.auditSyncDelay(t.lease())...)
	}
	if len(obstacles) > 0 {
		timing = slices.DeleteFunc(timing, func(f admin.Finding) bool { return f.Level == admin.OK })
	}
	dep.add(slices.Concat(obstacles, timing)...)
}

// auditSyncDelay judges how long a new primary can be without a replica. One that is ahead of the promoted
// server needs a full copy, which that server delays.
func (dep *deployment) auditSyncDelay(lease time.Duration) []admin.Finding {
	const topic = "failover"
	return admin.Merge(dep.servers, func(s *redistools.Server) []admin.Finding {
		switch delay, known := s.SyncDelay(); {
		case !known:
			return []admin.Finding{admin.Unknown.Finding(topic, "renewals may need a replica, and the server does not say how long it keeps one waiting after a failover").
				WithFix("as an administrator, check that `CONFIG GET repl-diskless-sync-delay` says 0")}
		case delay > 0 && dep.outage+delay > outlasts(lease):
			return []admin.Finding{admin.Warning.Finding(topic, "renewals need a replica, which the new primary may keep waiting for %v; "+
				"held locks can expire meanwhile", delay).WithFix("set `repl-diskless-sync-delay 0` on all servers")}
		}
		return nil
	})
}

// fewestReplicas returns the lowest number of connected replicas among the primaries that have any.
func (dep *deployment) fewestReplicas() int {
	fewest := dep.replicas
	for _, s := range dep.primaries {
		if n, _ := s.Replicas(); n > 0 {
			fewest = min(fewest, n)
		}
	}
	return fewest
}

func noReplica() admin.Finding {
	return admin.Note.Finding("failover", "the primary has no replica, so nothing replaces it when it fails").WithFix("add a replica")
}
