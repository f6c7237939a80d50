package etcdbackend

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/driver"
)

var _ driver.Marker = (*lock)(nil)

// Mark puts a key with a lease of its own.
func (l *lock) Mark(ctx context.Context, keep time.Duration) error {
	lease, err := l.b.grant(ctx, keep+time.Second-1)
	if err != nil {
		return err
	}
	value := markValue(time.Now(), l.req.Metadata, keep, lease.latest)
	r, unanswered, err := l.b.do(ctx, clientv3.OpTxn(
		[]clientv3.Cmp{clientv3.Compare(clientv3.CreateRevision(l.key), "=", l.revision)},
		[]clientv3.Op{clientv3.OpPut(l.b.done(l.req.Name), value, clientv3.WithLease(lease.id))},
		refusal(l.key),
	))
	if err == nil && !r.Txn().Succeeded {
		if !unanswered { // otherwise the lease may belong to a mark that others have seen
			_ = l.b.revoke(ctx, lease.id)
		}
		return driver.ErrNotHeld
	}
	if errors.Is(err, rpctypes.ErrLeaseNotFound) { // not the lease of the lock
		err = errors.New("the mark's lease ended before the mark was set")
	}
	return l.b.classify(ctx, err)
}

// Marked reads the mark. If there is none, a job is about to start. Marked then fails if the server
// would refuse the job's mark, since every waiter would run the job in turn.
func (l *lock) Marked(ctx context.Context) (bool, error) {
	mark, term, err := l.b.readMark(ctx, l.req.Name)
	if err != nil {
		return false, err
	}
	if mark != nil && !overdue(mark.Value, term) {
		return true, nil
	}
	return false, l.checkCanMark(ctx)
}

// readMark returns the key of a mark, or nil, and the Raft term. It asks through the leader. It uses a
// transaction, because a read reports a missing key only by leaving it out.
func (b *backend) readMark(ctx context.Context, name string) (mark *mvccpb.KeyValue, term uint64, err error) {
	key := b.done(name)
	missing := clientv3.Compare(clientv3.CreateRevision(key), "=", 0)
	r, _, err := b.do(ctx, clientv3.OpTxn([]clientv3.Cmp{missing}, nil, []clientv3.Op{clientv3.OpGet(key)}))
	if err != nil || r.Txn().Succeeded {
		return nil, 0, b.classify(ctx, err)
	}
	if mark = firstKey(r.Txn().Responses[0]); mark == nil {
		return nil, 0, b.classify(ctx, errReply)
	}
	return mark, r.Txn().Header.RaftTerm, nil
}

// overdue reports whether a mark exists only because a new leader has started its lease again. If
// leaders change often, such a lease never ends. While the leader stays, the lease decides, and no
// client's clock can shorten the mark.
//
// Clients do not delete the overdue marks of other names: one wrong clock could make all jobs run again.
func overdue(value []byte, term uint64) bool {
	expires, began, ok := parseMark(value)
	return ok && began > 0 && began < term && time.Now().After(expires)
}

// checkCanMark sends a transaction that puts the mark in a branch that is never taken. The server
// checks permissions and space for both branches.
func (l *lock) checkCanMark(ctx context.Context) error {
	put := clientv3.OpPut(l.b.done(l.req.Name), markValue(time.Now(), l.req.Metadata, 0, 0))
	_, _, err := l.b.do(ctx, clientv3.OpTxn(nil, nil, []clientv3.Op{put}))
	if outOfSpace(err) {
		return &driver.PermanentError{Err: fmt.Errorf("job not started, since it could not be marked as done: %w", l.b.classify(ctx, err))}
	}
	return l.b.classify(ctx, err)
}
