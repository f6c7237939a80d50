package etcdbackend

import (
	"context"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"example.com/distlock/etcdbackend/internal/conn"
)

// An orphan is a key whose attempt has ended. A restore from a snapshot brings such keys
// back. Each blocks its lock for as long as the session renews the lease, and only the
// session can tell it from the key of a holder.

// sweep deletes the orphans of the lease. It runs after each renewal, so after an error the
// next renewal tries again. Without orphans, it usually costs one request.
func (s *session) sweep() {
	if !s.sweeping.CompareAndSwap(false, true) {
		return
	}
	defer s.sweeping.Store(false)
	keys, err := s.unreservedKeys()
	if err != nil {
		return
	}
	for batch := range slices.Chunk(keys, conn.MaxOps) {
		kvs, err := s.b.conn.Read(s.ctx, conn.OpStat, batch)
		if err != nil {
			return
		}
		// An attempt reserves its key before it puts it. So if a key is not reserved after
		// the read, the attempt that put it has ended.
		kvs = slices.DeleteFunc(kvs, func(kv *mvccpb.KeyValue) bool { return kv == nil || s.keys.isReserved(string(kv.Key)) })
		if len(kvs) > 0 && s.b.deleteOrphans(s.ctx, kvs...) != nil {
			return
		}
	}
}

// unreservedKeys returns the lease's keys that are in a queue, but that no attempt has
// reserved. Usually they have just been released.
func (s *session) unreservedKeys() (keys []string, err error) {
	current := s.lease.Load()
	keys, err = s.b.conn.LeaseKeys(s.ctx, current.id)
	return slices.DeleteFunc(keys, func(key string) bool {
		// A key that has moved is still named for its first lease.
		return s.keys.isReserved(key) || !current.includes(int64(s.b.leaseOf(key)))
	}), err
}

// deleteOrphans deletes each key that still has its create revision. So a late copy of the
// request does not harm an attempt that uses the key again.
func (b *backend) deleteOrphans(ctx context.Context, orphans ...*mvccpb.KeyValue) error {
	var ops conn.Ops
	for _, kv := range orphans {
		key := string(kv.Key)
		ops = append(ops, conn.OpTxn(conn.If(conn.CreatedAt(key, kv.CreateRevision), conn.OpDelete(key))))
	}
	_, err := b.conn.Do(ctx, ops...)
	return err
}
