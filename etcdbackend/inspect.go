package etcdbackend

import (
	"context"
	"errors"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/share"
)

var _ driver.Inspector = (*backend)(nil)

// Inspect reads the queue. The first contenders hold the lock, and the others are waiters.
func (b *backend) Inspect(ctx context.Context, name string) (driver.Info, error) {
	queue, err := b.readQueue(ctx, name)
	if err != nil || len(queue) == 0 {
		return driver.Info{}, err
	}
	return describe(queue), nil
}

// describe describes a lock from the keys of its contenders, oldest first. There must be at least one.
func describe(queue []*mvccpb.KeyValue) driver.Info {
	requested, metadata := parseValue(queue[0].Value)
	info := driver.Info{Number: uint64(queue[0].CreateRevision), Metadata: metadata, Requested: requested}
	share.Describe(&info, limitsOf(queue))
	return info
}

// Remove reads the queue, and deletes the holder's key whose create revision is number. A
// waiter that joins the queue in between does not matter: a key holds the lock until it is deleted.
//
// The request that put the key may have been sent twice, and the second copy could put
// the key again. So Remove also writes the abort key, which makes that copy fail.
// Contenders that use etcd's own recipe do not compare the abort key, so Remove does not
// write it for them. Writing it could even fail: etcd refuses to attach a key to a lease
// if the lease has other keys that the user may not write.
//
// A full server takes no abort key, and a lease that has ended needs none; see Release.
func (b *backend) Remove(ctx context.Context, name string, number uint64) error {
	queue, err := b.readQueue(ctx, name)
	if err != nil {
		return err
	}
	holders := queue[:share.Holders(limitsOf(queue))]
	i := slices.IndexFunc(holders, func(kv *mvccpb.KeyValue) bool { return uint64(kv.CreateRevision) == number })
	if i < 0 {
		return driver.ErrNotHeld
	}
	key := string(holders[i].Key)
	ops := []clientv3.Op{clientv3.OpDelete(key)}
	if lease, ok := b.firstLease(name, key); ok {
		ops = append(ops, clientv3.OpPut(b.abort(lease, bucketOf(name)), "", clientv3.WithLease(lease)))
	}
	same := clientv3.Compare(clientv3.CreateRevision(key), "=", holders[i].CreateRevision)
	r, unanswered, err := b.do(ctx, clientv3.OpTxn([]clientv3.Cmp{same}, ops, refusal(key)))
	if outOfSpace(err) || errors.Is(err, rpctypes.ErrLeaseNotFound) {
		earlier := unanswered
		r, unanswered, err = b.do(ctx, clientv3.OpTxn([]clientv3.Cmp{same}, ops[:1], refusal(key)))
		unanswered = unanswered || earlier
	}
	if err = b.classify(ctx, err); err == nil && !r.Txn().Succeeded {
		err = driver.ErrNotHeld
	}
	if unanswered && errors.Is(err, driver.ErrNotHeld) {
		return nil // an earlier copy of this request may have deleted the key
	}
	return err
}

// readQueue returns the keys of all contenders, oldest first. It leaves out keys without a
// lease.
func (b *backend) readQueue(ctx context.Context, name string) ([]*mvccpb.KeyValue, error) {
	r, _, err := b.do(ctx, getQueue(b.dir(name), clientv3.SortAscend))
	if err != nil {
		return nil, b.classify(ctx, err)
	}
	return contenders(r.Get().Kvs), nil
}
