package etcdbackend

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/internal/lib/admin"
)

var _ admin.Wiper = (*backend)(nil)

// Wipe implements admin.Wiper. It also revokes the leases of the keys, since that of a mark may last
// for years.
func (b *backend) Wipe(ctx context.Context) error {
	if !b.scoped {
		return admin.ErrNoScope
	}
	const page = 256
	for more := true; more; {
		r, _, err := b.do(ctx, clientv3.OpGet(b.prefix, clientv3.WithPrefix(), clientv3.WithLimit(page)))
		if err != nil {
			return b.classify(ctx, err)
		}
		kvs := r.Get().Kvs
		if len(kvs) == 0 {
			break
		}
		seen := map[int64]bool{0: true} // 0 is no lease
		for _, kv := range kvs {
			if !seen[kv.Lease] {
				seen[kv.Lease] = true
				if err := b.revokeIfInside(ctx, kv.Lease); err != nil {
					return err
				}
			}
		}
		remove := clientv3.OpDelete(b.prefix, clientv3.WithRange(string(kvs[len(kvs)-1].Key)+"\x00"))
		if _, _, err := b.do(ctx, clientv3.OpTxn(nil, []clientv3.Op{remove}, nil)); err != nil {
			return b.classify(ctx, err)
		}
		more = r.Get().More
	}
	return nil
}

// revokeIfInside revokes a lease, unless that would delete a key outside the prefix.
func (b *backend) revokeIfInside(ctx context.Context, lease int64) error {
	var r *etcdserverpb.LeaseTimeToLiveResponse
	_, err := b.retry(ctx, func(ctx context.Context) (err error) {
		r, err = b.leases.LeaseTimeToLive(ctx, &etcdserverpb.LeaseTimeToLiveRequest{ID: lease, Keys: true})
		return err
	})
	switch {
	case errors.Is(rpctypes.Error(err), rpctypes.ErrLeaseNotFound):
		return nil
	case err != nil:
		return b.classify(ctx, err)
	case slices.ContainsFunc(r.Keys, func(key []byte) bool { return !bytes.HasPrefix(key, []byte(b.prefix)) }):
		return nil
	}
	return b.revoke(ctx, clientv3.LeaseID(lease))
}
