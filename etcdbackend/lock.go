package etcdbackend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/share"
)

// A lock is one key in the queue of a name. The key with the lowest create revision
// holds the lock.
type lock struct {
	*session
	req   driver.Request
	limit int    // see package share
	dir   string // prefix of all keys in the queue
	key   string // reserved while hasKey is true

	first *lease // the session's lease when the attempt began; it puts the key, and names key and abort key

	began       int64            // a revision before the attempt; it has put no key that is this old
	revision    int64            // create revision of key
	predecessor *mvccpb.KeyValue // the key before key in the queue; nil if there is none or it is unknown
	seen        int64            // a revision at which predecessor existed

	hasKey       bool // the attempt has begun, and has not ended yet
	maybePut     bool // an unanswered request may have put key, or may still put it
	leaving      bool // Release was called for key
	maybeDeleted bool // an unanswered request may have deleted key
}

var _ driver.Queuer = (*lock)(nil)

func (b *backend) NewLock(r driver.Request) driver.Lock { return b.newLock(r, share.Exclusive) }

func (b *backend) newLock(r driver.Request, limit int) *lock {
	return &lock{session: r.Session.(*session), req: r, limit: limit, dir: b.dir(r.Name)}
}

// Acquire puts the key if the queue is empty. Keys without a lease do not count.
func (l *lock) Acquire(ctx context.Context) (uint64, error) {
	if err := l.prepare(ctx); err != nil {
		return 0, err
	}
	if _, err := l.put(ctx, []*pb.Compare{noContender(l.dir)}, nil, l.state()); err != nil {
		return 0, err
	}
	return l.grant(), nil
}

// Enqueue puts the key at the end of the queue, and reads the last two keys. It grants the
// lock if the reply shows this key and no other.
func (l *lock) Enqueue(ctx context.Context) (uint64, bool, error) {
	if err := l.prepare(ctx); err != nil {
		return 0, false, err
	}
	// The conditions fail only after a lost reply or a new abort key. An Else branch would cost each lock
	// about a tenth more CPU time.
	r, err := l.put(ctx, nil, []*pb.RequestOp{opQueue(l.dir, pb.RangeRequest_DESCEND, 2)}, nil)
	if err != nil || r == nil {
		return 0, false, err
	}
	switch last := r.Responses[1].GetResponseRange().Kvs; {
	case len(last) == 0 || !l.owns(last[0]):
		return 0, false, l.b.classify(ctx, errReply)
	case len(last) == 1:
		return l.grant(), true, nil
	case last[1].Lease != 0:
		l.predecessor, l.seen = last[1], l.revision
	}
	return 0, false, nil
}

// put sends the transaction
//
//	If   conds, the key does not exist, and the abort key has the revision that was last seen
//	Then put the key, and the operations in then
//	Else the operations in otherwise: l.state() or none
//
// If the conditions are met, put returns the reply. Otherwise there are four cases:
//
//   - The key exists, because an earlier request of this attempt has put it. Then put
//     returns no reply and no error.
//   - The key exists, but is an orphan of an earlier attempt. Its revision may be lower than
//     those of later holders. So put deletes it, and sends the transaction again.
//   - The abort key has changed. Then put sends the transaction again, with the new revision.
//   - Another owner holds the lock. Then put returns a HeldError.
//
// A transaction without otherwise is cheaper, but needs another request to tell these
// cases apart.
func (l *lock) put(ctx context.Context, conds []*pb.Compare, then, otherwise []*pb.RequestOp) (*pb.TxnResponse, error) {
	then = slices.Insert(then, 0, opPut(l.key, entryValue(time.Now(), l.req.Metadata), l.first.id))
	conds = append(conds, absent(l.key))
	known := &l.first.aborts[bucketOf(l.req.Name)]
	for {
		seen := known.Load()
		unchanged := modifiedAt(l.abortKey(), seen)
		r, unanswered, err := l.send(ctx, &pb.TxnRequest{Compare: append(slices.Clip(conds), unchanged), Success: then, Failure: otherwise})
		l.maybePut = l.maybePut || unanswered
		if err != nil {
			return nil, l.putFailed(ctx, err)
		}
		l.keys.observe(r.Header.Revision)
		if r.Succeeded {
			l.revision = r.Header.Revision
			return r.TxnResponse, l.putFailed(ctx, l.catchUp(ctx))
		}
		if otherwise == nil {
			if r, _, err = l.send(ctx, &pb.TxnRequest{Success: l.state()}); err != nil {
				return nil, l.putFailed(ctx, err)
			}
		}
		own, abort, first := firstKey(r.Responses[0]), firstKey(r.Responses[1]), firstKey(r.Responses[2])
		switch {
		case own == nil:
		case !l.lease.Load().includes(own.Lease):
			l.maybeDeleted = true // the next attempt takes another key
			l.end()
			return nil, fmt.Errorf("etcd: somebody else has written to the key %q", l.key)
		case l.owns(own), l.maybePut && own.CreateRevision > l.began:
			l.revision = own.CreateRevision
			return nil, l.putFailed(ctx, l.catchUp(ctx))
		default:
			if err := l.b.deleteOrphans(ctx, []*mvccpb.KeyValue{own}); err != nil {
				return nil, l.putFailed(ctx, err)
			}
			continue
		}
		if now := abort.GetModRevision(); now != seen || otherwise == nil {
			known.Store(now)
			continue
		}
		if first == nil { // then all conditions were met
			return nil, l.putFailed(ctx, errReply)
		}
		if !l.maybePut {
			l.end()
		} else if err := l.Release(ctx); err != nil && !errors.Is(err, driver.ErrNotHeld) { // an earlier request could still acquire the lock
			return nil, notPermanent(err)
		}
		held := &driver.HeldError{}
		if first.Lease != 0 {
			_, held.Metadata = parseValue(first.Value)
		}
		return nil, held
	}
}

// send sends a transaction. Those of sharers go alone: a shared request has room for only one of a name,
// so they would wait for each other.
func (l *lock) send(ctx context.Context, req *pb.TxnRequest) (r txnReply, unanswered bool, err error) {
	return l.b.share(ctx, txn{name: l.req.Name, req: req, alone: l.limit != share.Exclusive})
}

// putFailed returns the error of put after a request has failed, or nil if err is nil. The error is
// permanent only if the attempt has left nothing at the server.
func (l *lock) putFailed(ctx context.Context, err error) error {
	if err = l.b.classify(ctx, err); err == nil {
		return nil
	}
	if l.leaseReplaced(err) { // the session lives on, and the key does not exist
		l.maybeDeleted = true // the next attempt takes another key
		l.end()
		return errLeaseReplaced
	}
	if l.maybePut || l.revision != 0 {
		return notPermanent(err)
	}
	if _, ok := errors.AsType[*driver.PermanentError](err); ok {
		l.end()
	}
	return err
}

// leaseReplaced reports whether err says that the attempt's lease has ended, and the session has another.
func (l *lock) leaseReplaced(err error) bool {
	return errors.Is(err, driver.ErrNotHeld) && l.first != l.lease.Load()
}

// owns reports whether kv is the key that this attempt is known to have put. kv may be nil.
func (l *lock) owns(kv *mvccpb.KeyValue) bool {
	return string(kv.GetKey()) == l.key && kv.CreateRevision == l.revision
}

// state returns requests for the key, the abort key and the first key of the queue.
func (l *lock) state() []*pb.RequestOp {
	return []*pb.RequestOp{opGet(l.key), opGet(l.abortKey()), opQueue(l.dir, pb.RangeRequest_ASCEND, 1)}
}

func (l *lock) abortKey() string { return l.b.abort(l.first.id, bucketOf(l.req.Name)) }

// prepare gives the attempt a key. If an earlier call has failed to leave the queue, its deletion may
// still arrive. So that key must never hold the lock, and prepare replaces it.
func (l *lock) prepare(ctx context.Context) error {
	if l.leaving {
		if err := l.Release(ctx); l.hasKey {
			return notPermanent(cmp.Or(err, driver.ErrNotHeld)) // without an error, the lease has ended
		}
	}
	l.begin()
	return nil
}

// begin reserves a key, unless an earlier call has done so.
func (l *lock) begin() {
	if !l.hasKey {
		l.first = l.lease.Load()
		l.key, l.hasKey = l.keys.reserve(l.b.entry(l.req.Name, l.first.id), l.limit), true
		l.began, l.revision = l.keys.latest(), 0
		l.maybePut, l.maybeDeleted = false, false
	}
}

// end is called when the attempt has left nothing at the server.
func (l *lock) end() {
	l.keys.free(l.key, !l.maybePut && !l.maybeDeleted)
	l.hasKey, l.leaving = false, false
}

func (l *lock) grant() uint64 {
	l.held.Store(l, nil)
	return uint64(l.revision)
}

// Wait returns when no other contender is before this one. When the predecessor's key is
// deleted, Wait reads the queue again, since the predecessor may have been a waiter that
// gave up.
//
// Wait also reads the queue if anything was written between the last read and the start of
// the watch. Otherwise it could miss the deletion.
func (l *lock) Wait(ctx context.Context) (uint64, error) {
	w := l.b.watch(ctx, l.predecessor)
	defer func() { l.b.stopLater(w) }()
	for revision := w.revision; ; {
		late := false
		if revision == 0 || revision > l.seen {
			sent := time.Now()
			if err := l.findPredecessor(ctx, revision); err != nil {
				return 0, err
			}
			if l.predecessor == nil {
				return l.grant(), nil
			}
			late = time.Since(sent) > l.b.timeout()
		}
		if late {
			w.useNewStream() // a member does not answer, perhaps the one that serves the watch
		} else if string(l.predecessor.Key) == w.key {
			if deleted, ok := w.wait(ctx); ok {
				if revision = 0; len(deleted) > 0 {
					revision = deleted[len(deleted)-1].Kv.ModRevision
				}
				continue
			}
		}
		l.b.stopLater(w)
		w = l.b.watch(ctx, l.predecessor)
		revision = w.revision
	}
}

// findPredecessor finds the contender just before this one, and sets l.predecessor to nil
// if there is none.
//
// Any member may answer from its own data if they are not older than revision. Whoever was
// first then is still first. If revision is 0, the member asks the leader.
//
// If the last known predecessor still exists, the server does not read the queue. That
// saves sorting the queue. Otherwise it returns the first key, which is usually this contender's.
func (l *lock) findPredecessor(ctx context.Context, revision int64) error {
	local := revision > 0
	for {
		var gone []clientv3.Cmp
		if p := l.predecessor; p != nil {
			gone = append(gone, clientv3.Compare(clientv3.CreateRevision(string(p.Key)), "!=", p.CreateRevision))
		}
		var from []clientv3.OpOption
		if local {
			from = append(from, clientv3.WithSerializable())
		}
		own := clientv3.OpGet(l.key, from...)
		first := getQueue(l.dir, clientv3.SortAscend, append(from, clientv3.WithLimit(1))...)
		resp, _, err := l.b.do(ctx, clientv3.OpTxn(gone, []clientv3.Op{own, first}, []clientv3.Op{own}))
		if err != nil {
			return l.b.classify(ctx, err)
		}
		r := resp.Txn()
		if local && r.Header.Revision < revision {
			local = false
			continue
		}
		if !l.owns(firstKey(r.Responses[0])) {
			return driver.ErrNotHeld
		}
		switch {
		case !r.Succeeded:
		case l.owns(firstKey(r.Responses[1])):
			l.predecessor = nil
		default:
			p, err := l.readPredecessor(ctx, r.Header.Revision, from)
			if err != nil {
				return err
			}
			l.predecessor = p
		}
		l.seen = r.Header.Revision
		return nil
	}
}

// readPredecessor returns the contender just before this one, or nil, as of revision or later. It
// first asks for one key, with the options in from. Nothing shows whether that filtered reply is
// complete, so only the whole queue can prove that there is no predecessor.
func (l *lock) readPredecessor(ctx context.Context, revision int64, from []clientv3.OpOption) (*mvccpb.KeyValue, error) {
	r, _, err := l.b.do(ctx, getQueue(l.dir, clientv3.SortDescend, append(from, clientv3.WithMaxCreateRev(l.revision-1), clientv3.WithLimit(1))...))
	if err != nil {
		return nil, l.b.classify(ctx, err)
	}
	if older := contenders(r.Get().Kvs); len(older) > 0 && r.Get().Header.Revision >= revision {
		return older[0], nil
	}
	queue, err := l.b.readQueue(ctx, l.req.Name)
	switch place := slices.IndexFunc(queue, l.owns); {
	case err != nil:
		return nil, err
	case place < 0:
		return nil, driver.ErrNotHeld
	case place > 0:
		return queue[place-1], nil
	}
	return nil, nil
}

// getQueue returns a request for the keys of a queue, sorted by create revision.
func getQueue(dir string, order clientv3.SortOrder, opts ...clientv3.OpOption) clientv3.Op {
	return clientv3.OpGet(dir, append(opts, clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByCreateRevision, order))...)
}

// contenders removes the keys without a lease from queue, since nobody would ever delete them. A note in
// the directory, or keys copied from another cluster, would block the lock for ever. The lease decides
// and not the key's name, since a transaction can compare the leases of a whole directory.
func contenders(queue []*mvccpb.KeyValue) []*mvccpb.KeyValue {
	return slices.DeleteFunc(queue, func(kv *mvccpb.KeyValue) bool { return kv.Lease == 0 })
}

// Renew is never called, since distlock renews the session instead.
func (l *lock) Renew(context.Context) error { return errors.ErrUnsupported }

// Release deletes the key. If an unanswered transaction may still put the key, Release
// also writes the abort key. Then that transaction fails, since it requires an older
// revision of the abort key.
//
// A full server takes no abort key, but refuses that transaction too. If the transaction arrives
// after the server was repaired, it leaves an orphan until the next renewal. A lease that has ended
// needs no abort key either.
func (l *lock) Release(ctx context.Context) error {
	l.held.Delete(l)
	if !l.hasKey {
		return driver.ErrNotHeld
	}
	l.leaving = true
	ops := []*pb.RequestOp{opDelete(l.key)}
	if l.maybePut {
		ops = append(ops, opPut(l.abortKey(), "", l.first.id))
	}
	r, unanswered, err := l.send(ctx, &pb.TxnRequest{Success: ops})
	l.maybeDeleted = l.maybeDeleted || unanswered
	aborted := l.maybePut
	if outOfSpace(err) || l.leaseReplaced(l.b.classify(ctx, err)) {
		aborted = false
		r, _, err = l.send(ctx, &pb.TxnRequest{Success: ops[:1]})
	}
	if err != nil {
		if err = l.b.classify(ctx, err); l.maybeDeleted && errors.Is(err, driver.ErrNotHeld) {
			return nil
		}
		return err
	}
	if aborted {
		l.first.aborts[bucketOf(l.req.Name)].Store(r.Header.Revision)
	}
	l.end()
	if r.Responses[0].GetResponseDeleteRange().Deleted == 0 && !l.maybeDeleted {
		return driver.ErrNotHeld
	}
	return nil
}
