package etcdbackend

import (
	"context"
	"errors"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/internal/optional"
	"example.com/distlock/internal/share"
)

var (
	_ driver.Inspector     = (*backend)(nil)
	_ optional.BatchReader = (*backend)(nil)
)

// Inspect reads the queue. The first contenders hold the lock, and the others are waiters.
func (b *backend) Inspect(ctx context.Context, name string) (driver.Info, error) {
	queue, err := b.readQueue(ctx, name)
	if err != nil || len(queue) == 0 {
		return driver.Info{}, err
	}
	return holdersOf(queue)[0], nil
}

// Holders implements driver.Sharer.
func (b *backend) Holders(ctx context.Context, name string) ([]driver.Info, error) {
	queue, err := b.readQueue(ctx, name)
	return holdersOf(queue), err
}

// ReadAll implements optional.BatchReader.
func (b *backend) ReadAll(ctx context.Context, names []string) []optional.Reading {
	reads := make(conn.Ops, len(names))
	for i, name := range names {
		reads[i] = conn.OpRange(conn.Oldest(b.dir(name), 0))
	}
	queues, err := b.conn.Do(ctx, reads...)
	if err != nil {
		return slices.Repeat([]optional.Reading{{Err: err}}, len(names))
	}
	readings := make([]optional.Reading, len(names))
	for i := range readings {
		for _, h := range holdersOf(contenders(queues[i].GetResponseRange().GetKvs())) {
			readings[i].Numbers = append(readings[i].Numbers, h.Number)
		}
	}
	return readings
}

// holdersOf describes the contenders at the front of queue that hold the lock. Only an empty queue has none.
func holdersOf(queue []*mvccpb.KeyValue) (holders []driver.Info) {
	var info driver.Info
	share.Describe(&info, limitsOf(queue))
	for _, kv := range queue[:len(queue)-info.Waiters] {
		info.Number = uint64(kv.CreateRevision)
		info.Requested, info.Metadata = parseEntry(kv)
		h, _ := parseHold(kv)
		info.Expires = h.expires
		holders = append(holders, info)
	}
	return holders
}

// holderKey returns the key of the holder with this number, or ErrNotHeld.
func (b *backend) holderKey(ctx context.Context, name string, number uint64) (*mvccpb.KeyValue, error) {
	queue, err := b.readQueue(ctx, name)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(holdersOf(queue), func(holder driver.Info) bool { return holder.Number == number })
	if i < 0 {
		return nil, driver.ErrNotHeld
	}
	return queue[i], nil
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
	kv, err := b.holderKey(ctx, name, number)
	if err != nil {
		return err
	}
	key := string(kv.Key)
	ops := conn.Ops{conn.OpDelete(key)}
	if lease := b.leaseOf(key); lease != clientv3.NoLease {
		ops = append(ops, conn.OpPut(b.abort(lease, bucketOf(name)), "", lease))
	}
	same := conn.CreatedAt(key, kv.CreateRevision)
	r, unanswered, err := b.conn.Txn(ctx, conn.If(same, ops...))
	if conn.OutOfSpace(err) || errors.Is(err, driver.ErrNotHeld) {
		earlier := unanswered
		r, unanswered, err = b.conn.Txn(ctx, conn.If(same, ops[0]))
		unanswered = unanswered || earlier
	}
	if err == nil {
		b.dropLeaseOf(ctx, kv)
		if !r.Succeeded {
			err = driver.ErrNotHeld
		}
	}
	if unanswered && errors.Is(err, driver.ErrNotHeld) {
		return nil // an earlier copy of this request may have deleted the key
	}
	return err
}
