package etcdbackend

import (
	"context"
	"math"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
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
	for batch := range slices.Chunk(keys, checkBatch) {
		kvs, err := s.read(s.ctx, batch, clientv3.WithKeysOnly())
		if err != nil {
			return
		}
		// An attempt reserves its key before it puts it. So if a key is not reserved after
		// the read, the attempt that put it has ended.
		kvs = slices.DeleteFunc(kvs, func(kv *mvccpb.KeyValue) bool { return kv == nil || s.keys.isReserved(string(kv.Key)) })
		if len(kvs) > 0 && s.b.deleteOrphans(s.ctx, kvs) != nil {
			return
		}
	}
}

// unreservedKeys returns the lease's keys that are in a queue, but that no attempt has
// reserved. Usually they have just been released.
func (s *session) unreservedKeys() (keys []string, err error) {
	current := s.lease.Load()
	req := &etcdserverpb.LeaseTimeToLiveRequest{ID: int64(current.id), Keys: true}
	var r *etcdserverpb.LeaseTimeToLiveResponse
	_, err = s.b.retry(s.ctx, func(ctx context.Context) (err error) {
		r, err = s.b.leases.LeaseTimeToLive(ctx, req, grpc.MaxCallRecvMsgSize(math.MaxInt32)) // the default is 4 MB
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, k := range r.Keys {
		// A key that has moved is still named for its first lease.
		for key, l := string(k), current; l != nil && !s.keys.isReserved(key); l = l.previous {
			if s.b.isEntry(key, l.id) {
				keys = append(keys, key)
				break
			}
		}
	}
	return keys, nil
}

// deleteOrphans deletes each key that still has its create revision. So a late copy of the
// request does not harm an attempt that uses the key again.
func (b *backend) deleteOrphans(ctx context.Context, orphans []*mvccpb.KeyValue) error {
	var ops []clientv3.Op
	for _, kv := range orphans {
		same := clientv3.Compare(clientv3.CreateRevision(string(kv.Key)), "=", kv.CreateRevision)
		ops = append(ops, clientv3.OpTxn([]clientv3.Cmp{same}, []clientv3.Op{clientv3.OpDelete(string(kv.Key))}, nil))
	}
	_, err := b.doAll(ctx, ops)
	return err
}
