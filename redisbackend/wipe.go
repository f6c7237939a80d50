package redisbackend

import (
	"context"
	"errors"

	"example.com/distlock/internal/lib/admin"
	"example.com/distlock/internal/lib/redistools"
)

var _ admin.Wiper = (*redisDriver)(nil)

// Wipe implements admin.Wiper.
func (d *redisDriver) Wipe(ctx context.Context) error {
	if !d.scoped {
		return admin.ErrNoScope
	}
	err := redistools.Wipe(ctx, d.c, d.layout)
	if err == nil || errors.Is(err, admin.ErrRestExpires) {
		return err
	}
	return d.failure(err)
}
