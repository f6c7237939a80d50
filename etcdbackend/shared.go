package etcdbackend

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/internal/share"
)

// A sharedLock is a reader, or a contender for a semaphore. Its key is put and deleted like that
// of an exclusive lock. But it needs all contenders ahead to know whether it may enter. Package share says
// what it watches while it waits.
type sharedLock struct {
	*lock

	// These are from the last read that has shown the key in the queue. A reader may not have read the other readers.
	ahead  []*mvccpb.KeyValue // the contenders before this one
	behind int                // the number of keys after this one
	cue    share.Cue
	about  *mvccpb.KeyValue // the owner that the cues Leaves and Enters are about
}

var _ driver.Sharer = (*backend)(nil)

// NewSharedLock implements driver.Sharer.
func (b *backend) NewSharedLock(r driver.Request, limit int) driver.Lock {
	return &sharedLock{lock: b.newLock(r, limit)}
}

// Acquire joins the queue, and leaves it again if it may not enter. No condition of a transaction can
// count keys. It reads the queue first: otherwise the keys of failing calls could fill all free places.
func (s *sharedLock) Acquire(ctx context.Context) (uint64, error) {
	var queue []*mvccpb.KeyValue
	if s.phase == idle {
		var err error
		if queue, err = s.preview(ctx); err != nil {
			return 0, err
		}
		limits := limitsOf(queue)
		if cue, _ := share.Await(s.limit, limits); cue != share.None {
			return 0, cmp.Or[error](share.Check(s.limit, limits...), heldBy(queue))
		}
	}
	number, granted, err := s.Enqueue(ctx)
	if granted || err != nil {
		return number, err
	}
	if s.limit == share.Unlimited && len(queue) == 0 { // a rival has come in between, and the holder is not known
		queue, _ = s.preview(ctx) // after an error, the refusal names no holder
	}
	held := heldBy(slices.DeleteFunc(queue, s.owns))
	return 0, s.leave(ctx, held)
}

// preview returns enough of the queue to tell whether s could enter, and if not, why.
func (s *sharedLock) preview(ctx context.Context) ([]*mvccpb.KeyValue, error) {
	if s.limit == share.Unlimited {
		return s.previewRivals(ctx)
	}
	return s.b.readQueue(ctx, s.req.Name)
}

// heldBy returns a refusal that names the first in queue.
func heldBy(queue []*mvccpb.KeyValue) error {
	held := &driver.HeldError{}
	if len(queue) > 0 {
		_, held.Metadata = parseEntry(queue[0])
	}
	return held
}

// Enqueue puts the key, and reads the queue in the same transaction.
func (s *sharedLock) Enqueue(ctx context.Context) (uint64, bool, error) {
	if err := s.prepare(ctx); err != nil { // the reads need the key
		return 0, false, err
	}
	results, err := s.put(ctx, nil, s.reads()...)
	switch {
	case err != nil:
		return 0, false, err
	case results != nil:
		err = s.placeIn(ctx, results)
	default: // an earlier request has put the key
		err = s.readAgain(ctx)
	}
	switch {
	case errors.Is(err, driver.ErrNotHeld): // which here would mean that the session has ended
		return 0, false, errors.New("etcd: the key of this attempt is missing in the queue")
	case err != nil:
		return 0, false, notPermanent(err)
	case s.cue == share.None:
		return s.enter(), true, nil
	}
	if err := s.checkLimit(); err != nil {
		return 0, false, s.leave(ctx, err)
	}
	return 0, false, nil
}

// reads returns the reads that show the key of s, and all who could keep s out.
func (s *sharedLock) reads() conn.Ops {
	if s.limit == share.Unlimited {
		return append(s.rivalReads(), conn.OpGet(s.key))
	}
	return conn.Ops{conn.OpRange(conn.Oldest(s.dir, 0))}
}

// placeIn calls place with the results of s.reads.
func (s *sharedLock) placeIn(ctx context.Context, results []*pb.ResponseOp) error {
	queue := queueIn(results)
	if err := s.place(queue, len(queue)); err != nil {
		return err
	}
	if s.limit == share.Unlimited && s.checkLimit() != nil { // an older reader would decide the limit
		return s.readWholeQueue(ctx)
	}
	return nil
}

// readAgain repeats the reads of Enqueue.
func (s *sharedLock) readAgain(ctx context.Context) error {
	r, _, err := s.b.conn.Txn(ctx, &pb.TxnRequest{Success: s.reads()})
	if err != nil {
		return err
	}
	return s.placeIn(ctx, r.Responses)
}

// Wait watches what the cue is about, until a read shows that s may enter.
func (s *sharedLock) Wait(ctx context.Context) (uint64, error) {
	for enter := false; !enter; {
		watched, opts := s.watched()
		err := s.b.conn.Watch(ctx, watched, func(woken bool, _ int64) (done bool, err error) {
			enter, err = s.check(ctx, woken)
			next, _ := s.watched()
			return enter || next != watched, err
		}, s.stillBlocked, opts...)
		if err != nil {
			return 0, err
		}
	}
	return s.enter(), nil
}

// watched returns the key and the options of a watch for the cue.
func (s *sharedLock) watched() (string, []clientv3.OpOption) {
	switch s.cue {
	case share.Enters:
		return string(s.about.Key), nil
	case share.Leaves:
		return string(s.about.Key), []clientv3.OpOption{clientv3.WithFilterPut()}
	default:
		return s.dir, []clientv3.OpOption{clientv3.WithFilterPut(), clientv3.WithPrefix()}
	}
}

// check reports whether s may enter. It reads the queue only if questions about single keys do not tell, since
// the server visits all keys of the queue for that, however few it returns.
func (s *sharedLock) check(ctx context.Context, woken bool) (enter bool, err error) {
	if !woken && s.cue != share.None {
		if blocked, err := s.b.conn.Met(ctx, s.stillBlocked()...); blocked || err != nil {
			return false, err
		}
	}
	if s.limit == share.Unlimited {
		if enter, err := s.b.conn.Met(ctx, s.onlyReadersAhead()...); enter || err != nil {
			return enter, err
		}
	}
	if err := s.readPlace(ctx, woken); err != nil {
		return false, err
	}
	if s.cue == share.None {
		return true, nil
	}
	return false, s.checkLimit()
}

// stillBlocked returns the conditions under which s is in the queue, has missed no cue, and may not enter.
//
// One contender with another limit keeps s out, and so do as many as the limit with the same. These are checked even
// if the cue is Enters, since that owner may never announce its entry.
func (s *sharedLock) stillBlocked() conn.Conds {
	conds := conn.Conds{conn.CreatedAt(s.key, s.revision)}
	if s.cue == share.Leaves {
		return append(conds, conn.CreatedAt(string(s.about.Key), s.about.CreateRevision))
	}
	if s.cue == share.Enters {
		conds = append(conds, conn.ModifiedAt(string(s.about.Key), s.about.ModRevision))
	}
	for _, kv := range s.ahead[len(s.ahead)-s.limit:] {
		conds = append(conds, conn.CreatedAt(string(kv.Key), kv.CreateRevision))
	}
	return conds
}

// onlyReadersAhead returns the conditions under which a reader may enter. Nobody joins a queue at the front, so only
// those in s.ahead can keep it out. The last condition is that s is still in the queue after they have left.
func (s *sharedLock) onlyReadersAhead() (conds conn.Conds) {
	for i, limit := range limitsOf(s.ahead) {
		if limit != share.Unlimited {
			conds = append(conds, conn.Gone(s.ahead[i]))
		}
	}
	return append(conds, conn.CreatedAt(s.key, s.revision))
}

// readPlace reads the queue as far as s's key, and calls place.
//
// For a semaphore, it first asks for the part in which it expects the key, and for no values. Such a reply may lack
// the leases, so it counts only if all keys ahead are known to be contenders.
func (s *sharedLock) readPlace(ctx context.Context, woken bool) error {
	if s.limit == share.Unlimited {
		return s.readAgain(ctx)
	}
	ahead := len(s.ahead)
	if woken && s.cue == share.Enters { // fewer than the limit are left before that owner
		ahead -= max(slices.Index(s.ahead, s.about)-s.limit, 0)
	}
	front := conn.Oldest(s.dir, int64(ahead)+1)
	front.KeysOnly = true
	r, err := s.b.conn.Range(ctx, front)
	if err != nil {
		return err
	}
	if ahead, err := s.aheadIn(r.Kvs); err == nil && s.knows(ahead) {
		return s.place(r.Kvs, int(r.Count))
	}
	return s.readWholeQueue(ctx)
}

// knows reports whether all of keys, which are in the order of the queue, are in s.ahead.
func (s *sharedLock) knows(keys []*mvccpb.KeyValue) bool {
	for _, kv := range s.ahead {
		if len(keys) > 0 && keys[0].CreateRevision == kv.CreateRevision && bytes.Equal(keys[0].Key, kv.Key) {
			keys = keys[1:]
		}
	}
	return len(keys) == 0
}

func (s *sharedLock) readWholeQueue(ctx context.Context) error {
	queue, err := s.b.readQueue(ctx, s.req.Name)
	if err != nil {
		return err
	}
	return s.place(queue, len(queue))
}

// place records where s is in a queue of this length, which begins with front. It returns ErrNotHeld if s is
// not in front.
func (s *sharedLock) place(front []*mvccpb.KeyValue, length int) error {
	ahead, err := s.aheadIn(front)
	if err != nil {
		return err
	}
	cue, owner := share.Await(s.limit, limitsOf(ahead))
	s.ahead, s.behind, s.cue, s.about = ahead, length-len(ahead)-1, cue, front[owner]
	return nil
}

// enter grants the lock, and announces that by writing the key again. The write changes only the key's modification
// revision and version. If it fails or comes late, those behind find out for themselves.
func (s *sharedLock) enter() uint64 {
	if share.Announces(s.limit, s.behind) {
		announce := conn.If(conn.CreatedAt(s.key, s.revision), conn.OpTouch(s.key)) // a later attempt may have the key
		go func() { _, _, _ = s.b.conn.Txn(s.session.ctx, announce) }()
	}
	return s.grant()
}

// checkLimit returns ErrLimit if the contenders ahead share the lock with another limit.
func (s *sharedLock) checkLimit() error { return share.Check(s.limit, limitsOf(s.ahead)...) }
