package etcdbackend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/share"
)

// An attempt is what a lock knows about its key at the server.
//
//	phase    revision  maybePut  the key
//	idle                         is not reserved, and nothing is left at the server
//	active   0         false     does not exist
//	active   0         true      may exist, or may still appear
//	active   > 0       false     is in the queue
//	active   > 0       true      is in the queue, and a late request could put it again after its deletion
//	leaving  any       any       may vanish at any time, so it must never hold the lock
type attempt struct {
	phase phase
	key   string
	lease *lease // the session's lease when the attempt began; it puts the key, and names key and abort key

	began       int64            // keys created at or before this revision belong to earlier attempts
	revision    int64            // create revision of key
	predecessor *mvccpb.KeyValue // the key before key in the queue; nil if there is none or it is unknown

	maybePut     bool            // a put had no answer, so Release may have to write the abort key
	straggler    *conn.Straggler // may still get that answer; nil if an earlier put had none either
	maybeDeleted bool            // a deletion had no answer, so Release does not take a missing key for a loss
}

type phase int

const (
	idle    phase = iota // before begin, and after end
	active               // after begin
	leaving              // Release was called, and has not succeeded
)

// prepare makes the attempt active. If an earlier call has failed to leave the queue, it needs a new key.
func (l *lock) prepare(ctx context.Context) error {
	if l.phase == leaving {
		if err := l.Release(ctx); l.phase != idle {
			return notPermanent(cmp.Or(err, driver.ErrNotHeld)) // without an error, the lease has ended
		}
	}
	if l.phase == idle {
		l.begin()
	}
	return nil
}

// begin reserves a key.
func (l *lock) begin() {
	lease, prefix := l.session.lease.Load(), l.dir
	if l.limit == share.Unlimited {
		prefix += readerPrefix
	}
	key := l.session.keys.reserve(entry(prefix, lease.id), l.limit)
	l.attempt = attempt{phase: active, key: key, lease: lease, began: l.session.keys.latest()}
}

// end is called when the attempt has left nothing at the server.
func (l *lock) end() {
	l.session.keys.free(l.key, !l.maybePut && !l.maybeDeleted)
	l.phase = idle
}

// discard is like end, but no later attempt gets the key.
func (l *lock) discard() {
	l.session.keys.free(l.key, false)
	l.phase = idle
}

// leave deletes the key, and returns why if that has succeeded.
func (l *lock) leave(ctx context.Context, why error) error {
	if err := l.Release(ctx); err != nil && !errors.Is(err, driver.ErrNotHeld) {
		return notPermanent(err)
	}
	return why
}

// owns reports whether kv is the key that this attempt is known to have put. kv may be nil.
func (l *lock) owns(kv *mvccpb.KeyValue) bool {
	return string(kv.GetKey()) == l.key && kv.CreateRevision == l.revision
}

func (l *lock) abortKey() string { return l.b.abort(l.lease.id, bucketOf(l.req.Name)) }

// abortRevision holds the last known revision of the abort key.
func (l *lock) abortRevision() *atomic.Int64 { return &l.lease.aborts[bucketOf(l.req.Name)] }

// send sends a transaction. A batch has at most one for each name, since two could both find the lock free.
// Readers and semaphore holders stay out of batches, where they would wait for each other.
func (l *lock) send(ctx context.Context, txn *pb.TxnRequest, late *conn.Straggler) (r *pb.TxnResponse, unanswered bool, err error) {
	if l.limit != share.Exclusive {
		return l.b.conn.BatchTxn(ctx, "", txn, late)
	}
	return l.b.conn.BatchTxn(ctx, l.dir, txn, late)
}

// putRefused handles a put whose conditions were not met. found has a read for each condition: the key, the abort key,
// and the first key of the queue if the lock had to be free. Unless the put must be sent again, err is its result.
func (l *lock) putRefused(ctx context.Context, found []*pb.ResponseOp, lastAbort int64) (again bool, err error) {
	own, abort := conn.FirstKey(found[0]), conn.FirstKey(found[1])
	switch {
	case own != nil:
		return l.keyExists(ctx, own)
	case abort.GetModRevision() != lastAbort: // another attempt has written the abort key
		l.abortRevision().Store(abort.GetModRevision())
		return true, nil
	case len(found) == 2 || conn.FirstKey(found[2]) == nil: // then all conditions were met
		return false, l.putFailed(l.b.conn.Wrap(conn.ErrReply))
	}
	held := &driver.HeldError{}
	if first := conn.FirstKey(found[2]); first.Lease != 0 {
		_, held.Metadata = parseEntry(first)
	}
	if l.maybePut { // an earlier request could still acquire the lock
		return false, l.leave(ctx, held)
	}
	l.end()
	return false, held
}

// keyExists is putRefused for a put that has found its own key.
func (l *lock) keyExists(ctx context.Context, own *mvccpb.KeyValue) (again bool, err error) {
	switch {
	case !l.session.lease.Load().includes(own.Lease):
		l.discard()
		return false, fmt.Errorf("etcd: somebody else has written to the key %q", l.key)
	case l.owns(own), l.maybePut && own.CreateRevision > l.began: // an earlier request of this attempt has put it
		l.revision = own.CreateRevision
		return false, l.catchUp(ctx)
	}
	// The key is an orphan of an earlier attempt. Its revision may be lower than those of later holders.
	if err := l.b.deleteOrphans(ctx, clientv3.LeaseID(own.Lease), own); err != nil {
		return false, l.putFailed(err)
	}
	return true, nil
}

// putFailed returns the error of put after a request has failed. The error is permanent only if the attempt has
// left nothing at the server.
func (l *lock) putFailed(err error) error {
	switch {
	case l.leaseReplaced(err): // the session lives on, and the key does not exist
		l.discard()
		return errLeaseReplaced
	case l.maybePut || l.revision != 0:
		return notPermanent(err)
	case task.IsPermanent(err):
		l.end()
	}
	return err
}

// notPermanent unwraps a PermanentError. It is for attempts that may have left something
// at the server: after a PermanentError, distlock might not call Release.
func notPermanent(err error) error {
	if p, ok := errors.AsType[*driver.PermanentError](err); ok {
		return p.Err
	}
	return err
}
