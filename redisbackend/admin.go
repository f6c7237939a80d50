package redisbackend

import (
	"context"
	"errors"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/redistools"
)

var (
	_ redistools.Driver                  = (*backend)(nil)
	_ admin.Counter                      = (*backend)(nil)
	_ admin.Finder                       = (*backend)(nil)
	_ admin.Wiper                        = (*backend)(nil)
	_ admin.Raw[[]redis.UniversalClient] = (*backend)(nil)
)

// Settings implements redistools.Driver.
func (b *backend) Settings() redistools.Settings {
	return redistools.Settings{
		Client: b.conn.Client, Address: b.conn.String(), Sharded: b.conn.Sharded(), Sentinels: b.sentinels,
		Layout: b.layout, Quarantine: b.guard.Policy, Blind: b.guard.Blind(), ReplicaAck: b.opt.ReplicaAck.N, Commands: queueCommands,
	}
}

// Count implements admin.Counter.
func (b *backend) Count(ctx context.Context) (admin.Count, error) {
	n, err := redistools.Count(ctx, b.conn.Client, b.layout)
	return admin.Count{Keys: n}, b.conn.Failure(err)
}

// Find implements admin.Finder.
func (b *backend) Find(ctx context.Context, name string) (admin.Found, error) {
	found, err := redistools.Find(ctx, b.conn.Client, b.guard, b.layout, name)
	return found, b.conn.Failure(err)
}

// Wipe implements admin.Wiper.
func (b *backend) Wipe(ctx context.Context) error {
	if !b.scoped {
		return admin.ErrNoScope
	}
	err := redistools.Wipe(ctx, b.conn.Client, b.layout)
	if errors.Is(err, admin.ErrRestExpires) {
		return err
	}
	return b.conn.Failure(err)
}

// Raw implements admin.Raw. It returns a list, as Redlock does.
func (b *backend) Raw() ([]redis.UniversalClient, string) {
	return []redis.UniversalClient{b.conn.Client}, b.layout.Prefix + ":"
}
