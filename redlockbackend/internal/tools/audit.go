// Package tools audits Redlock's nodes for distlock check.
package tools

import (
	"context"
	"errors"
	"slices"
	"time"

	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/redistools"
	"example.com/distlock/redlockbackend/internal/conn"
)

// tokenWindow is how long a node that has lost its data may accept an old number: see acquire.lua.
const tokenWindow = 4 * time.Second

// A node that fails over has two votes while its old primary answers; see package internal/test/model/redis.
const (
	ReplicaDanger = "if a replica takes the place of its node, both can vote, each for another holder; no quarantine prevents that"
	ReplicaFix    = "use servers without replicas"
)

// Audit judges the nodes for a client that has these guards, one for each node.
func Audit(ctx context.Context, g *conn.Group, layout redisnode.Layout, guards []*redisnode.Guard) []admin.Finding {
	answers, errs := admin.AskAll(ctx, g.Nodes, func(ctx context.Context, n *conn.Node) (*redistools.Server, error) {
		if err := n.Check(ctx); err != nil {
			return nil, err
		}
		s, err := redistools.Examine(ctx, n.Addr, n.Client, layout)
		if err == nil {
			s.Limits = redistools.Limits{Blind: guards[n.Index].Blind(), Bare: guards[n.Index].Bare()}
		}
		return s, err
	})
	servers := slices.DeleteFunc(answers, func(s *redistools.Server) bool { return s == nil })

	findings := []admin.Finding{admin.Majority("nodes", "nodes", len(g.Nodes))}
	for i, err := range errs {
		switch {
		case errors.Is(err, conn.ErrSameServer):
			findings = append(findings, admin.Failure.Unusable("nodes", g.Nodes[i].Addr, err).WithFix("list each server once"))
		case err != nil && len(servers) < g.Quorum():
			findings = append(findings, admin.Failure.Unusable("nodes", g.Nodes[i].Addr, err))
		case err != nil:
			findings = append(findings, admin.Warning.Unusable("nodes", g.Nodes[i].Addr, err))
		}
	}

	policy, enough := guards[0].Policy, admin.Seconds(tokenWindow+redistools.ClockSpread(servers))
	findings = append(findings, redistools.Audit(servers, policy)...)
	if q := policy.Length; q > 0 && q < enough {
		findings = append(findings, admin.Warning.Finding("quarantine", "%v is too short to keep tokens in order when a node loses its data", q).
			WithFix("put `quarantine=%v` in the URL of all clients", enough))
	}
	return append(findings, admin.Merge(servers, func(s *redistools.Server) []admin.Finding {
		if n, _ := s.Replicas(); n == 0 {
			return nil
		}
		return []admin.Finding{admin.Warning.Finding("replicas", ReplicaDanger).WithFix(ReplicaFix)}
	})...)
}
