package redlockbackend

import (
	"context"
	"errors"
	"time"

	"example.com/distlock/internal/lib/admin"
	"example.com/distlock/internal/lib/redistools"
)

var _ admin.Auditor = (*redlockDriver)(nil)

// tokenWindow is how long a node that has lost its data may accept an old number: see acquire.lua.
const tokenWindow = 4 * time.Second

// A node that fails over has two votes while its old primary answers; see package internal/test/failover.
const (
	replicaDanger = "if a replica takes the place of its node, both can vote, each for another holder; no quarantine prevents that"
	replicaFix    = "use servers without replicas"
)

// Audit implements admin.Auditor.
func (d *redlockDriver) Audit(ctx context.Context, ttl time.Duration) []admin.Finding {
	answers, errs := admin.AskAll(ctx, d.nodes, func(ctx context.Context, n *node) (*redistools.Server, error) {
		if err := d.check(ctx, n); err != nil {
			return nil, err
		}
		return redistools.Examine(ctx, n.addr, n.c, d.layout)
	})
	var servers []*redistools.Server
	for i, s := range answers {
		if errs[i] == nil {
			servers = append(servers, s)
		}
	}

	findings := []admin.Finding{admin.Majority("nodes", "nodes", len(d.nodes))}
	for i, err := range errs {
		switch {
		case errors.Is(err, errSameServer):
			findings = append(findings, admin.Failure.Unusable("nodes", d.nodes[i].addr, err).WithFix("list each server once"))
		case err != nil && len(servers) < d.quorum:
			findings = append(findings, admin.Failure.Unusable("nodes", d.nodes[i].addr, err))
		case err != nil:
			findings = append(findings, admin.Warning.Unusable("nodes", d.nodes[i].addr, err))
		}
	}

	enough := max(ttl, admin.Seconds(tokenWindow+redistools.ClockSpread(servers)))
	findings = append(findings, redistools.Audit(servers, d.quarantine, enough)...)
	if q := time.Duration(d.quarantine); q > 0 && q < enough {
		findings = append(findings, admin.Warning.Finding("quarantine", "%v is too short to keep tokens in order when a node loses its data", q).
			WithFix("put `quarantine=%v` in the URL of all clients", enough))
	}
	return append(findings, admin.Merge(servers, func(s *redistools.Server) []admin.Finding {
		if n, _ := s.Replicas(); n == 0 {
			return nil
		}
		return []admin.Finding{admin.Warning.Finding("replicas", replicaDanger).WithFix(replicaFix)}
	})...)
}
