package redisaudit

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/redistools"
)

// examineCluster examines all primaries and replicas of a Cluster.
func (a *Auditor) examineCluster(ctx context.Context, t terms) (dep deployment) {
	c := a.Client.(*redis.ClusterClient)
	lookup, cancel := context.WithTimeout(ctx, 2*admin.AnswerTimeout)
	defer cancel()
	primaries, err1 := redisconn.Primaries(lookup, c)
	replicas, err2 := redisconn.Replicas(lookup, c)
	if err := cmp.Or(err1, err2); err != nil {
		dep.add(admin.Failure.Unusable("servers", a.Address, err))
		return dep
	}
	nodes := slices.Concat(primaries, replicas)
	answers, errs := admin.AskAll(ctx, nodes, func(ctx context.Context, node *redis.Client) (*redistools.Server, error) {
		addr := node.Options().Addr
		s, err := redistools.Examine(ctx, addr, node, a.Layout)
		if err == nil && slices.Contains(primaries, node) {
			err = redisnode.ProbeShard(ctx, c, addr, s.Version(), a.Layout, a.Commands...)
		}
		return s, err
	})
	if cmp.Or(errs...) == nil {
		dep.add(admin.OK.Finding("servers", "a Cluster of %d nodes, of which %d are primaries", len(nodes), len(primaries)))
	}
	var alone []string // primaries without a replica
	for i, s := range answers {
		switch addr, primary := nodes[i].Options().Addr, i < len(primaries); {
		case errs[i] != nil && primary:
			dep.add(admin.Failure.Unusable("servers", addr, errs[i]))
		case errs[i] != nil:
			dep.add(admin.Warning.Unusable("servers", addr, errs[i]))
		default:
			dep.addServer(s, primary)
			if n, known := s.Replicas(); primary && known && n == 0 {
				alone = append(alone, addr)
			}
		}
	}
	if len(alone) > 0 {
		f := noReplica()
		f.Servers = alone
		dep.add(f)
	}
	// The primaries may refuse INFO, and the Cluster does not list a replica that is new.
	if dep.replicas = max(dep.replicas, min(len(replicas), 1)); dep.replicas > 0 {
		var obstacles []admin.Finding
		if len(primaries) < 3 {
			obstacles = append(obstacles, admin.Warning.Finding("failover", "the Cluster cannot replace a dead primary, since that takes the votes of a majority of the primaries").
				WithFix("spread the slots over at least 3 primaries, or use Sentinel"))
		}
		a.auditFailover(&dep, t, dep.auditNodeTimeout(t), obstacles)
	}
	return dep
}

// nodeTimeout counts from the first ping without an answer. Nodes may wait half of it before they send one.
var nodeTimeout = detector{setting: "cluster-node-timeout", command: "CONFIG SET", servers: "nodes", factor: 1.5, stopsPrimary: true}

// auditNodeTimeout judges cluster-node-timeout.
func (dep *deployment) auditNodeTimeout(t terms) []admin.Finding {
	check := "as an administrator, compare with `CONFIG GET " + nodeTimeout.setting + "`"
	return admin.Merge(dep.servers, func(s *redistools.Server) []admin.Finding {
		timeout, known := s.Duration(nodeTimeout.setting, time.Millisecond)
		if !known {
			return []admin.Finding{admin.Unknown.Finding("failover", "held locks outlast a failover only if %s is at most %v", nodeTimeout.setting, nodeTimeout.longest(t.lease())).WithFix("%s", check)}
		}
		dep.outage = max(dep.outage, nodeTimeout.outage(timeout))
		return []admin.Finding{nodeTimeout.audit(timeout, t)}
	})
}
