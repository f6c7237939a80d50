package redlockbackend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"example.com/distlock/internal/lib/admin"
	"example.com/distlock/internal/lib/redistools"
)

var _ admin.Wiper = (*redlockDriver)(nil)

// Wipe implements admin.Wiper. A majority is not enough: it fails if any node does.
func (d *redlockDriver) Wipe(ctx context.Context) error {
	if !d.scoped {
		return admin.ErrNoScope
	}
	failed, incomplete := make([]error, len(d.nodes)), make([]error, len(d.nodes))
	var wg sync.WaitGroup
	for i, n := range d.nodes {
		wg.Go(func() {
			if err := redistools.Wipe(ctx, n.c, d.layout); errors.Is(err, admin.ErrRestExpires) {
				incomplete[i] = err
			} else if err != nil {
				failed[i] = fmt.Errorf("%s: %w", n.name, err)
			}
		})
	}
	wg.Wait()
	return cmp.Or(errors.Join(failed...), cmp.Or(incomplete...))
}
