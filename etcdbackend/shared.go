package etcdbackend

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/internal/lib/share"
)

// A sharedLock is a reader, or a contender for a semaphore. Its key is put and deleted like that
// of an exclusive lock. But it needs the whole queue to know whether it may enter.
type sharedLock struct {
	*lock
	ahead []*mvccpb.KeyValue // the contenders before this one
}

var _ driver.Sharer = (*backend)(nil)

// NewSharedLock implements driver.Sharer.
func (b *backend) NewSharedLock(r driver.Request, limit int) driver.Lock {
	return &sharedLock{lock: b.newLock(r, limit)}
}

// Acquire joins the queue, and leaves it again if it may not enter. No condition of a transaction can
// count keys. It reads the queue first: otherwise the keys of failing calls could fill all free places.
func (s *sharedLock) Acquire(ctx context.Context) (uint64, error) {
	held := &driver.HeldError{}
	if s.phase == idle {
		queue, err := s.b.readQueue(ctx, s.req.Name)
		if err != nil {
			return 0, err
		}
		if len(queue) > 0 {
			_, held.Metadata = parseValue(queue[0].Value)
		}
		if s.ahead = queue; !s.mayEnter() {
			return 0, cmp.Or[error](s.checkLimit(), held)
		}
	}
	number, granted, err := s.Enqueue(ctx)
	if granted || err != nil {
		return number, err
	}
	return 0, s.leave(ctx, held)
}

// Enqueue puts the key, and reads the queue in the same transaction.
func (s *sharedLock) Enqueue(ctx context.Context) (uint64, bool, error) {
	r, err := s.put(ctx, nil, conn.Oldest(s.dir, 0))
	switch {
	case err != nil:
		return 0, false, err
	case r != nil:
		s.ahead, err = s.aheadIn(contenders(r.Kvs))
	default: // an earlier request has put the key
		s.ahead, err = s.readPredecessors(ctx)
	}
	switch {
	case errors.Is(err, driver.ErrNotHeld): // which here would mean that the session has ended
		return 0, false, errors.New("etcd: the key of this attempt is missing in the queue")
	case err != nil:
		return 0, false, notPermanent(err)
	case s.mayEnter():
		return s.grant(), true, nil
	}
	if err := s.checkLimit(); err != nil {
		return 0, false, s.leave(ctx, err)
	}
	return 0, false, nil
}

// Wait watches all deletions in the queue. It reads the queue when they seem to have made room, or when
// the watch is silent. Only a read grants the lock.
func (s *sharedLock) Wait(ctx context.Context) (uint64, error) {
	err := s.b.conn.Watch(ctx, s.dir, func(deleted []string, _ int64) (enter bool, err error) {
		if len(deleted) > 0 && s.forget(deleted) && !s.mayEnter() {
			return false, nil
		}
		if s.ahead, err = s.readPredecessors(ctx); err != nil {
			return false, err
		}
		if s.mayEnter() {
			return true, nil
		}
		return false, s.checkLimit()
	}, clientv3.WithPrefix())
	if err != nil {
		return 0, err
	}
	return s.grant(), nil
}

// forget removes deleted keys from s.ahead. It returns false if s's own key is among them.
func (s *sharedLock) forget(deleted []string) bool {
	keys := make(map[string]bool, len(deleted))
	for _, key := range deleted {
		keys[key] = true
	}
	s.ahead = slices.DeleteFunc(s.ahead, func(kv *mvccpb.KeyValue) bool { return keys[string(kv.Key)] })
	return !keys[s.key]
}

func (s *sharedLock) mayEnter() bool {
	from, to := share.Blockers(s.limit, limitsOf(s.ahead))
	return from == to
}

// checkLimit returns ErrLimit if the contenders ahead share the lock with another limit.
func (s *sharedLock) checkLimit() error { return share.Check(s.limit, limitsOf(s.ahead)...) }
