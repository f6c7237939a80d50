package redlockbackend

import (
	"context"
	"maps"
	"slices"
	"time"

	"example.com/distlock/internal/redisconn"
	"example.com/distlock/redlockbackend/internal/conn"
)

// Nodes have no replicas that could take over. A node that comes back without its data gets its locks back here,
// and votes for no new ones for a while; see quarantine.go.

// refill gives locks[i] back to the nodes in missing[i]. Otherwise a lock that is held for a long time could
// lose its majority node by node. A majority must have extended these locks since the time renewed.
func (b *backend) refill(ctx context.Context, renewed time.Time, locks []*lock, missing map[int][]*conn.Node) {
	byNode := make(map[*conn.Node][]*lock)
	for i, nodes := range missing {
		for _, n := range nodes {
			if locks[i].mayRefill(n) {
				byNode[n] = append(byNode[n], locks[i])
			}
		}
	}
	var voters conn.Voters
	round := conn.Ask(ctx, b.group, func(ctx context.Context, n *conn.Node) (bool, error) {
		_, err := runForEach(ctx, &voters, n, byNode[n], func(l *lock) redisconn.Call { return l.refillCall(n, renewed.Add(l.req.TTL)) })
		return true, err
	})
	round.Nodes, round.Timeout = slices.Collect(maps.Keys(byNode)), b.group.MajorityTimeout()
	count(ctx, round, nil) // the next renewal repeats what has failed
}
