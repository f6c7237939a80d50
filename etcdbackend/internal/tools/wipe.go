package tools

import (
	"context"
	"errors"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
)

// Wipe deletes the keys that begin with prefix. It also revokes their leases, since that of a mark may last for years.
func Wipe(ctx context.Context, c *conn.Conn, prefix string) error {
	const page = 256
	for {
		r, err := c.Range(ctx, &pb.RangeRequest{Key: []byte(prefix), RangeEnd: conn.EndOf(prefix), Limit: page})
		if err != nil || len(r.Kvs) == 0 {
			return err
		}
		seen := map[int64]bool{0: true} // 0 is no lease
		for _, kv := range r.Kvs {
			if !seen[kv.Lease] {
				seen[kv.Lease] = true
				if err := revokeIfInside(ctx, c, clientv3.LeaseID(kv.Lease), prefix); err != nil {
					return err
				}
			}
		}
		last := r.Kvs[len(r.Kvs)-1].Key
		if _, err := c.Do(ctx, conn.OpDeleteRange(prefix, append(last, 0))); err != nil || !r.More {
			return err
		}
	}
}

// revokeIfInside revokes a lease, unless that would delete a key outside the prefix.
func revokeIfInside(ctx context.Context, c *conn.Conn, lease clientv3.LeaseID, prefix string) error {
	keys, err := c.LeaseKeys(ctx, lease)
	if errors.Is(err, driver.ErrNotHeld) {
		return nil
	}
	// The lease had a key a moment ago. If it has none, the member may not know it.
	if err != nil || len(keys) == 0 || slices.ContainsFunc(keys, func(key string) bool { return !strings.HasPrefix(key, prefix) }) {
		return err
	}
	return c.Revoke(ctx, lease)
}
