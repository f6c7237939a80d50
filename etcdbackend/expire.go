package etcdbackend

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/internal/lib/admin"
)

var _ admin.Expirer = (*backend)(nil)

// Expire implements admin.Expirer. It revokes the holder's lease.
func (b *backend) Expire(ctx context.Context, name string) (ended bool, err error) {
	if !b.scoped {
		return false, admin.ErrNoScope
	}
	queue, err := b.readQueue(ctx, name)
	if err == nil && len(queue) > 0 {
		err = b.revoke(ctx, clientv3.LeaseID(queue[0].Lease))
	}
	return err == nil, err
}
