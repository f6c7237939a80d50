package etcdbackend

import (
	"context"
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/share"
)

// A sharer is a key in the queue of a name that several owners may hold. It is put and deleted like that
// of an exclusive lock. But a sharer needs the whole queue to know whether it may enter.
type sharer struct {
	*lock
	ahead []*mvccpb.KeyValue // the contenders before this one
}

var _ driver.Sharer = (*backend)(nil)

// NewSharedLock implements driver.Sharer.
func (b *backend) NewSharedLock(r driver.Request, limit int) driver.Lock {
	return &sharer{lock: b.newLock(r, limit)}
}

// Holders implements driver.Sharer.
func (b *backend) Holders(ctx context.Context, name string) (holders []driver.Info, _ error) {
	queue, err := b.readQueue(ctx, name)
	if err != nil || len(queue) == 0 {
		return nil, err
	}
	info := describe(queue)
	for _, kv := range queue[:len(queue)-info.Waiters] {
		info.Number = uint64(kv.CreateRevision)
		info.Requested, info.Metadata = parseValue(kv.Value)
		holders = append(holders, info)
	}
	return holders, nil
}

// Acquire joins the queue, and leaves it again if it may not enter. No condition of a transaction can
// count keys. It reads the queue first: otherwise the keys of failing calls could fill all free places.
func (s *sharer) Acquire(ctx context.Context) (uint64, error) {
	held := &driver.HeldError{}
	if !s.hasKey {
		queue, err := s.b.readQueue(ctx, s.req.Name)
		if err != nil {
			return 0, err
		}
		if len(queue) > 0 {
			_, held.Metadata = parseValue(queue[0].Value)
		}
		if s.ahead = queue; !s.mayEnter() {
			return 0, s.refusal(held)
		}
	}
	number, granted, err := s.Enqueue(ctx)
	if granted || err != nil {
		return number, err
	}
	return 0, s.leave(ctx, held)
}

// Enqueue puts the key, and reads the queue in the same transaction.
func (s *sharer) Enqueue(ctx context.Context) (uint64, bool, error) {
	if err := s.prepare(ctx); err != nil {
		return 0, false, err
	}
	r, err := s.put(ctx, nil, []*pb.RequestOp{opQueue(s.dir, pb.RangeRequest_ASCEND, 0)}, nil)
	switch {
	case err != nil:
		return 0, false, err
	case r != nil:
		err = s.findPlace(contenders(r.Responses[1].GetResponseRange().Kvs))
	default: // an earlier request has put the key
		err = s.readPlace(ctx)
	}
	switch {
	case errors.Is(err, driver.ErrNotHeld): // which here would mean that the session has ended
		return 0, false, errors.New("etcd: the key of this attempt is missing in the queue")
	case err != nil:
		return 0, false, notPermanent(err)
	case s.mayEnter():
		return s.grant(), true, nil
	}
	if err := s.refusal(nil); err != nil {
		return 0, false, s.leave(ctx, err)
	}
	return 0, false, nil
}

// Wait watches all deletions in the queue. It reads the queue when they seem to have made room, or when
// the watch is silent. Only a read grants the lock.
func (s *sharer) Wait(ctx context.Context) (uint64, error) {
	for {
		w := s.b.watchKeys(ctx, s.dir, clientv3.WithPrefix())
		err := s.follow(ctx, w)
		s.b.stopLater(w)
		switch {
		case err == nil:
			return s.grant(), nil
		case !errors.Is(err, errWatchFailed):
			return 0, err
		}
	}
}

var errWatchFailed = errors.New("etcd: the watch has failed")

// follow returns nil when s may enter.
func (s *sharer) follow(ctx context.Context, w *watch) error {
	for {
		sent := time.Now()
		if err := s.readPlace(ctx); err != nil || s.mayEnter() {
			return err
		}
		if err := s.refusal(nil); err != nil {
			return err
		}
		if time.Since(sent) > s.b.timeout() {
			w.useNewStream() // a member does not answer, perhaps the one that serves the watch
			return errWatchFailed
		}
		if w.key == "" {
			return errWatchFailed
		}
		for blocked := true; blocked; {
			deleted, ok := w.wait(ctx)
			if !ok {
				return errWatchFailed
			}
			blocked = len(deleted) > 0 && s.forget(deleted) && !s.mayEnter()
		}
	}
}

// forget removes deleted keys from s.ahead. It returns false if s's own key is among them.
func (s *sharer) forget(deleted []*clientv3.Event) bool {
	keys := make(map[string]bool, len(deleted))
	for _, e := range deleted {
		keys[string(e.Kv.Key)] = true
	}
	s.ahead = slices.DeleteFunc(s.ahead, func(kv *mvccpb.KeyValue) bool { return keys[string(kv.Key)] })
	return !keys[s.key]
}

// readPlace reads the values too, since etcd 3.7 leaves out the leases if it is asked for keys only.
func (s *sharer) readPlace(ctx context.Context) error {
	queue, err := s.b.readQueue(ctx, s.req.Name)
	if err != nil {
		return err
	}
	return s.findPlace(queue)
}

// findPlace sets s.ahead from all contenders, oldest first.
func (s *sharer) findPlace(queue []*mvccpb.KeyValue) error {
	place := slices.IndexFunc(queue, s.owns)
	if place < 0 {
		return driver.ErrNotHeld
	}
	s.ahead = queue[:place]
	return nil
}

func (s *sharer) mayEnter() bool {
	from, to := share.Blockers(s.limit, limitsOf(s.ahead))
	return from == to
}

// refusal returns ErrLimit if other sharers have another limit, and otherwise held. s may not enter.
func (s *sharer) refusal(held error) error {
	if err := share.Check(s.limit, limitsOf(s.ahead)...); err != nil {
		return err
	}
	return held
}

// leave deletes the key, and returns why if that has succeeded.
func (s *sharer) leave(ctx context.Context, why error) error {
	if err := s.Release(ctx); err != nil && !errors.Is(err, driver.ErrNotHeld) {
		return notPermanent(err)
	}
	return why
}
