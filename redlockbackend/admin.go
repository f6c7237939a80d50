package redlockbackend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/redistools"
	"example.com/distlock/redlockbackend/internal/conn"
	"example.com/distlock/redlockbackend/internal/tools"
)

var (
	_ admin.Auditor                      = (*backend)(nil)
	_ admin.Counter                      = (*backend)(nil)
	_ admin.Finder                       = (*backend)(nil)
	_ admin.Wiper                        = (*backend)(nil)
	_ admin.Raw[[]redis.UniversalClient] = (*backend)(nil)
)

// replicaWarning lets a Client warn in the words of the audit.
const replicaWarning = tools.ReplicaDanger + "; " + tools.ReplicaFix

func (b *backend) Audit(ctx context.Context, _ time.Duration) []admin.Finding {
	return tools.Audit(ctx, b.group, b.layout, b.guards)
}

// Count counts the keys on the node that has most. Like a lock, it needs a majority of the nodes.
func (b *backend) Count(ctx context.Context) (admin.Count, error) {
	counts, errs := admin.AskAll(ctx, b.group.Nodes, func(ctx context.Context, n *conn.Node) (int, error) {
		keys, err := redistools.Count(ctx, n.Client, b.layout)
		if err != nil {
			return 0, fmt.Errorf("%s: %w", n.Name, err)
		}
		return keys, nil
	})
	if errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil }); len(errs) > b.group.Spare() {
		return admin.Count{}, errors.Join(errs...)
	}
	return admin.Count{Keys: slices.Max(counts)}, nil
}

// Find needs a majority of the nodes. As in Marked, one of them with a mark is enough.
func (b *backend) Find(ctx context.Context, name string) (found admin.Found, err error) {
	round := conn.Ask(ctx, b.group, func(ctx context.Context, n *conn.Node) (admin.Found, error) {
		return redistools.Find(ctx, n.Client, b.guards[n.Index], b.layout, name)
	})
	answers := 0
	for _, f := range round.Answers(ctx) {
		answers++
		found.Used = found.Used || f.Used
		if f.Mark != nil && (found.Mark == nil || f.Mark.Expires.After(found.Mark.Expires)) {
			found.Mark = f.Mark
		}
	}
	if answers < b.quorum {
		return found, b.noQuorum("inspect", tally{yes: answers, failed: round.Failed})
	}
	return found, nil
}

// Wipe fails if any node does, since a majority is not enough.
func (b *backend) Wipe(ctx context.Context) error {
	if !b.scoped {
		return admin.ErrNoScope
	}
	failed, incomplete := make([]error, len(b.group.Nodes)), make([]error, len(b.group.Nodes))
	var wg sync.WaitGroup
	for i, n := range b.group.Nodes {
		wg.Go(func() {
			if err := redistools.Wipe(ctx, n.Client, b.layout); errors.Is(err, admin.ErrRestExpires) {
				incomplete[i] = err
			} else if err != nil {
				failed[i] = fmt.Errorf("%s: %w", n.Name, err)
			}
		})
	}
	wg.Wait()
	return cmp.Or(errors.Join(failed...), cmp.Or(incomplete...))
}

// Raw returns a client for each node.
func (b *backend) Raw() (clients []redis.UniversalClient, prefix string) {
	for _, n := range b.group.Nodes {
		clients = append(clients, n.Client)
	}
	return clients, b.layout.Prefix + ":"
}
