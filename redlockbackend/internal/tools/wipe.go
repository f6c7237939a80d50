package tools

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"example.com/distlock/internal/lib/admin"
	"example.com/distlock/internal/lib/redisnode"
	"example.com/distlock/internal/lib/redistools"
	"example.com/distlock/redlockbackend/internal/conn"
)

// Wipe removes all keys of a prefix. A majority is not enough: it fails if any node does.
func Wipe(ctx context.Context, g *conn.Group, layout redisnode.Layout) error {
	failed, incomplete := make([]error, len(g.Nodes)), make([]error, len(g.Nodes))
	var wg sync.WaitGroup
	for i, n := range g.Nodes {
		wg.Go(func() {
			if err := redistools.Wipe(ctx, n.Client, layout); errors.Is(err, admin.ErrRestExpires) {
				incomplete[i] = err
			} else if err != nil {
				failed[i] = fmt.Errorf("%s: %w", n.Name, err)
			}
		})
	}
	wg.Wait()
	return cmp.Or(errors.Join(failed...), cmp.Or(incomplete...))
}
