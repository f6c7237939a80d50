package etcdbackend

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
)

// A waiter for an exclusive lock watches only its predecessor. Watching all deletions in the queue would
// save the read after each release, but would wake all waiters. These are hand-overs per second on two
// cores, with reads through the leader:
//
//	clients with a connection each     2     8    64
//	watch the predecessor            840   730   620
//	watch the queue                  980   870   220
//
// A request to a silent member costs half a second, and a waiter sends two before it has the lock. So
// when a leader falls silent, the slowest of six waiters gets the lock after 2.5 to 3 s with the default
// election timeout, against 2 to 2.6 s if they watch the queue. The median is 2 s with both.

var _ driver.Queuer = (*lock)(nil)

// Enqueue puts the key at the end of the queue, and reads the last two keys. It grants the
// lock if the reply shows this key and no other.
func (l *lock) Enqueue(ctx context.Context) (uint64, bool, error) {
	r, err := l.put(ctx, nil, conn.OpRange(conn.Newest(l.dir, 2)))
	if err != nil || r == nil {
		return 0, false, err
	}
	switch last := r[0].GetResponseRange().Kvs; {
	case len(last) == 0 || !l.owns(last[0]):
		return 0, false, l.b.conn.Wrap(conn.ErrReply)
	case len(last) == 1:
		return l.grant(), true, nil
	case last[1].Lease != 0:
		l.predecessor = last[1]
	}
	return 0, false, nil
}

// Wait returns when no other contender is before this one. The deletion of the predecessor's key wakes it. But only a
// read grants the lock, since the predecessor may have been a waiter that gave up.
func (l *lock) Wait(ctx context.Context) (_ uint64, err error) {
	if l.predecessor == nil { // Enqueue could not tell
		err = l.findPredecessor(ctx, 0)
	}
	for err == nil && l.predecessor != nil {
		watched := string(l.predecessor.Key)
		err = l.b.conn.Watch(ctx, watched, func(_ bool, revision int64) (gone bool, err error) {
			err = l.findPredecessor(ctx, revision)
			return string(l.predecessor.GetKey()) != watched, err
		}, l.stillBehind, clientv3.WithFilterPut())
	}
	if err != nil {
		return 0, err
	}
	return l.grant(), nil
}

// stillBehind returns the conditions under which l and its predecessor are both in the queue.
func (l *lock) stillBehind() conn.Conds {
	return conn.Conds{conn.CreatedAt(l.key, l.revision), conn.CreatedAt(string(l.predecessor.Key), l.predecessor.CreateRevision)}
}

// findPredecessor sets l.predecessor to the contender just before this one, or to nil if there is none.
//
// While the last known predecessor exists, the server need not sort the queue. Otherwise it returns the first key,
// which is usually this contender's.
//
// Any member may answer from its own data, if they have this contender's key and are not older than revision. Whoever
// was first then is still first. That saves the hand-over a round among the members. If revision is 0, the member asks
// the leader.
func (l *lock) findPredecessor(ctx context.Context, revision int64) error {
	local := revision > 0
	own, first := conn.OpGet(l.key), conn.OpRange(conn.Oldest(l.dir, 1))
	own.GetRequestRange().Serializable, first.GetRequestRange().Serializable = local, local
	txn := &pb.TxnRequest{Success: conn.Ops{own, first}, Failure: conn.Ops{own}}
	if l.predecessor != nil {
		txn.Compare = conn.Conds{conn.Gone(l.predecessor)}
	}
	switch r, _, err := l.b.conn.Txn(ctx, txn); {
	case err != nil:
		return err
	case local && r.Header.Revision < max(revision, l.revision):
		return l.findPredecessor(ctx, 0)
	case !l.owns(conn.FirstKey(r.Responses[0])):
		return driver.ErrNotHeld
	case !r.Succeeded:
		return nil
	case l.owns(conn.FirstKey(r.Responses[1])):
		l.predecessor = nil
		return nil
	}
	return l.searchQueue(ctx)
}

// searchQueue is findPredecessor for a key that is not the first. It asks for the newest of the older keys. Nothing
// shows whether that filtered reply is complete, so only the whole queue can prove that there is no predecessor.
func (l *lock) searchQueue(ctx context.Context) error {
	older := conn.Newest(l.dir, 1)
	older.MaxCreateRevision = l.revision - 1
	r, err := l.b.conn.Range(ctx, older)
	if err != nil {
		return err
	}
	ahead := contenders(r.Kvs)
	if len(ahead) == 0 {
		queue, err := l.b.readQueue(ctx, l.req.Name)
		if err != nil {
			return err
		}
		if ahead, err = l.aheadIn(queue); err != nil {
			return err
		}
	}
	if l.predecessor = nil; len(ahead) > 0 {
		l.predecessor = ahead[len(ahead)-1]
	}
	return nil
}

// aheadIn returns the part of queue before the key, or ErrNotHeld if the key is missing.
func (l *lock) aheadIn(queue []*mvccpb.KeyValue) ([]*mvccpb.KeyValue, error) {
	place := slices.IndexFunc(queue, l.owns)
	if place < 0 {
		return nil, driver.ErrNotHeld
	}
	return queue[:place], nil
}

// readQueue returns the keys of all contenders, oldest first. It reads the values too, since etcd 3.7 leaves out
// the leases if it is asked for keys only.
func (b *backend) readQueue(ctx context.Context, name string) ([]*mvccpb.KeyValue, error) {
	r, err := b.conn.Range(ctx, conn.Oldest(b.dir(name), 0))
	return contenders(r.GetKvs()), err
}

// contenders removes the keys without a lease from queue, since nobody would ever delete them. A note in
// the directory, or keys copied from another cluster, would block the lock for ever. The lease decides
// and not the key's name, since a transaction can compare the leases of a whole directory.
func contenders(queue []*mvccpb.KeyValue) []*mvccpb.KeyValue {
	return slices.DeleteFunc(queue, func(kv *mvccpb.KeyValue) bool { return kv.Lease == 0 })
}
