package tools

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"example.com/distlock/internal/lib/admin"
	"example.com/distlock/internal/lib/redisnode"
	"example.com/distlock/internal/lib/redistools"
	"example.com/distlock/redlockbackend/internal/conn"
)

// Count counts the keys of a prefix on the node that has most. Like a lock, it needs a majority of the nodes.
func Count(ctx context.Context, g *conn.Group, layout redisnode.Layout) (int, error) {
	counts, errs := admin.AskAll(ctx, g.Nodes, func(ctx context.Context, n *conn.Node) (int, error) {
		keys, err := redistools.Count(ctx, n.Client, layout)
		if err != nil {
			return 0, fmt.Errorf("%s: %w", n.Name, err)
		}
		return keys, nil
	})
	if errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil }); 2*len(errs) >= len(g.Nodes) {
		return 0, errors.Join(errs...)
	}
	return slices.Max(counts), nil
}
