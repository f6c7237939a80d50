package etcdbackend

import (
	"context"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/etcdbackend/internal/conn"
)

// An orphan is a key whose attempt has ended. A restore from a snapshot brings such keys
// back. Each blocks its lock for as long as the session renews the lease, and only the
// session can tell it from the key of a holder.

// sweep deletes the orphans of the lease. It runs after each renewal, so after an error the
// next renewal tries again. Without orphans, it usually costs one request.
func (s *session) sweep() {
	current := s.lease.Load()
	keys, err := s.b.conn.LeaseKeys(s.ctx, current.id)
	if err != nil {
		return
	}
	// Most suspects have just been released. A key that has moved is still named for its first lease.
	suspects := slices.DeleteFunc(keys, func(key string) bool { return s.keys.isReserved(key) || !current.includes(int64(s.b.leaseOf(key))) })
	kvs, err := s.b.conn.Read(s.ctx, conn.OpStat, suspects)
	if err != nil {
		return
	}
	// An attempt reserves its key before it puts it. So if a key is not reserved after
	// the read, the attempt that put it has ended, or was detached and has left the lease.
	orphans := slices.DeleteFunc(kvs, func(kv *mvccpb.KeyValue) bool { return kv == nil || s.keys.isReserved(string(kv.Key)) })
	_ = s.b.deleteOrphans(s.ctx, current.id, orphans...)
}

// deleteOrphans deletes each key that still has its create revision, and is attached to lease. So the
// request harms neither a hold nor, if it arrives late, an attempt that uses the key again.
func (b *backend) deleteOrphans(ctx context.Context, lease clientv3.LeaseID, orphans ...*mvccpb.KeyValue) error {
	var ops conn.Ops
	for _, kv := range orphans {
		key := string(kv.Key)
		txn := conn.If(conn.CreatedAt(key, kv.CreateRevision), conn.OpDelete(key))
		txn.Compare = append(txn.Compare, conn.OnLease(key, lease))
		ops = append(ops, conn.OpTxn(txn))
	}
	_, err := b.conn.Do(ctx, ops...)
	return err
}
