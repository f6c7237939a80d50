package etcdbackend

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/internal/share"
)

// The recipe. Each name has a directory, whose keys form a queue in the order of their create revisions.
//
//  1. Put a key into the directory, attached to the session's lease (put).
//  2. The oldest key holds the lock, and its create revision is the number of the fencing token (grant).
//  3. Every other contender waits for the deletion of the key before its own (wait.go).
//  4. Keep the lease alive (session.go). If it ends, the server deletes the key.
//  5. Delete the key (Release).
//
// A request without an answer may have been applied, or may still arrive. attempt.go deals with that.

// A lock is one contender in the queue of a name.
type lock struct {
	b       *backend
	session *session
	req     driver.Request
	limit   int    // see package share
	dir     string // prefix of all keys in the queue
	attempt
}

func (b *backend) NewLock(r driver.Request) driver.Lock { return b.newLock(r, share.Exclusive) }

func (b *backend) newLock(r driver.Request, limit int) *lock {
	return &lock{b: b, session: r.Session.(*session), req: r, limit: limit, dir: b.dir(r.Name)}
}

// Acquire puts the key if the queue is empty. Keys without a lease do not count.
func (l *lock) Acquire(ctx context.Context) (uint64, error) {
	if _, err := l.put(ctx, conn.NoLeaseIn(l.dir)); err != nil {
		return 0, err
	}
	return l.grant(), nil
}

// put writes the key, and sets l.revision. It returns a HeldError if the condition free is not met. Otherwise it
// returns the results of reads, which are part of the same transaction, or nil if an earlier request has written the
// key. free may be nil.
func (l *lock) put(ctx context.Context, free *pb.Compare, reads ...*pb.RequestOp) ([]*pb.ResponseOp, error) {
	if err := l.prepare(ctx); err != nil {
		return nil, err
	}
	for {
		lastAbort := l.abortRevision().Load()
		txn := &pb.TxnRequest{
			Compare: conn.Conds{conn.Absent(l.key), conn.ModifiedAt(l.abortKey(), lastAbort)},
			Success: conn.Ops{conn.OpPut(l.key, entryValue(time.Now(), l.req.Metadata), l.lease.id)},
			Failure: conn.Ops{conn.OpGet(l.key), conn.OpGet(l.abortKey())},
		}
		if free != nil {
			txn.Compare = append(txn.Compare, free)
			txn.Failure = append(txn.Failure, conn.OpRange(conn.Oldest(l.dir, 1)))
		}
		txn.Success = append(txn.Success, reads...)
		before := l.b.numbers.Highest()
		l.straggler = nil
		if !l.maybePut {
			l.straggler = new(conn.Straggler)
		}
		r, unanswered, err := l.send(ctx, txn, l.straggler)
		l.maybePut = l.maybePut || unanswered
		if err != nil {
			return nil, l.putFailed(err)
		}
		l.session.keys.observe(r.Header.Revision)
		if r.Succeeded {
			l.revision = r.Header.Revision
			if err := l.b.numbers.Record(before, l.revision); err != nil {
				l.b.warn(err)
			}
			return r.Responses[1:], l.catchUp(ctx)
		}
		if again, err := l.putRefused(ctx, r.Responses, lastAbort); !again {
			return nil, err
		}
	}
}

// grant records that l holds the lock, and returns the number of its token.
func (l *lock) grant() uint64 {
	l.session.held.Store(l, nil)
	return uint64(l.revision)
}

// Renew is never called, since distlock renews the session instead.
func (l *lock) Renew(context.Context) error { return errors.ErrUnsupported }

// maxAborting limits the attempts that give up at the same time. Each makes the running puts of its bucket start again.
// On a slow server, these would time out and give up in turn, and an overload would never end.
const maxAborting = buckets / 8

// Release deletes the key. If an unanswered transaction may still put the key, Release
// also writes the abort key. Then that transaction fails, since it requires an older
// revision of the abort key.
//
// That costs the other puts of the bucket a round trip. So if the only unanswered put is one that the caller has
// canceled, Release first looks for a sign that it has arrived: its key, or else its reply.
//
// A full server takes no abort key, but refuses that transaction too. If the transaction arrives
// after the server was repaired, it leaves an orphan until the next renewal. A lease that has ended
// needs no abort key either.
func (l *lock) Release(ctx context.Context) error {
	l.session.held.Delete(l)
	if l.phase == idle {
		return driver.ErrNotHeld
	}
	first := l.phase == active // a slow server may leave no time for two requests
	l.phase = leaving
	if first && l.straggler.LeftBehind() && l.revision == 0 {
		if r, err := l.deleteKey(ctx); err == nil && deleted(r) {
			l.end()
			return nil
		}
	}
	abort := l.maybePut && !l.straggler.Answered(ctx)
	if abort && l.revision == 0 {
		select {
		case l.b.aborting <- struct{}{}:
			defer func() { <-l.b.aborting }()
		case <-ctx.Done():
			return l.b.conn.Wrap(ctx.Err())
		}
	}
	var ops conn.Ops
	if abort {
		ops = append(ops, conn.OpPut(l.abortKey(), "", l.lease.id))
	}
	r, err := l.deleteKey(ctx, ops...)
	if conn.OutOfSpace(err) || l.leaseReplaced(err) {
		r, err = l.deleteKey(ctx)
	} else if err == nil && abort {
		l.abortRevision().Store(r.Header.Revision)
	}
	if err == nil {
		l.end()
		if !deleted(r) {
			err = driver.ErrNotHeld
		}
	}
	if l.maybeDeleted && errors.Is(err, driver.ErrNotHeld) {
		return nil
	}
	return err
}

// deleteKey deletes the key, and applies ops in the same transaction.
func (l *lock) deleteKey(ctx context.Context, ops ...*pb.RequestOp) (*pb.TxnResponse, error) {
	r, unanswered, err := l.send(ctx, &pb.TxnRequest{Success: append(conn.Ops{conn.OpDelete(l.key)}, ops...)}, nil)
	l.maybeDeleted = l.maybeDeleted || unanswered
	return r, err
}

// deleted reports whether deleteKey has found the key.
func deleted(r *pb.TxnResponse) bool { return r.Responses[0].GetResponseDeleteRange().Deleted > 0 }
