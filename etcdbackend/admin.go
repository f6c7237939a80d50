package etcdbackend

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/etcdbackend/internal/tools"
	"example.com/distlock/internal/lib/admin"
)

var (
	_ admin.Auditor               = (*backend)(nil)
	_ admin.Wiper                 = (*backend)(nil)
	_ admin.Expirer               = (*backend)(nil)
	_ admin.Raw[*clientv3.Client] = (*backend)(nil)
)

// Audit implements admin.Auditor.
func (b *backend) Audit(ctx context.Context, _ time.Duration) []admin.Finding {
	return tools.Audit(ctx, b.cli, b.conn, b.version())
}

// Wipe implements admin.Wiper.
func (b *backend) Wipe(ctx context.Context) error {
	if !b.scoped {
		return admin.ErrNoScope
	}
	return tools.Wipe(ctx, b.conn, b.prefix)
}

// Expire implements admin.Expirer. It revokes the holder's lease.
func (b *backend) Expire(ctx context.Context, name string) (ended bool, err error) {
	if !b.scoped {
		return false, admin.ErrNoScope
	}
	queue, err := b.readQueue(ctx, name)
	if err == nil && len(queue) > 0 {
		err = b.conn.Revoke(ctx, clientv3.LeaseID(queue[0].Lease))
	}
	return err == nil, err
}

// Raw implements admin.Raw.
func (b *backend) Raw() (*clientv3.Client, string) { return b.cli, b.prefix }
