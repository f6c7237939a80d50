package etcdbackend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
	corelease "example.com/distlock/internal/core/lease"
	"example.com/distlock/internal/optional"
)

// A hold is a holder's key that has moved from its session to a lease of its own. A put keeps the key's create
// revision, and so its token and its place in the queue.
//
// That lease is never renewed. An extension moves the key to another one, since a former leader may revoke a lease
// that its successor has renewed; see failover.go. No leader revokes a lease before its first TTL is over.

var (
	_ driver.Extender         = (*backend)(nil)
	_ optional.DetachPreparer = (*lock)(nil)
	_ optional.Detacher       = (*lock)(nil)
)

// PrepareDetach makes the key a hold. Until Detach, the end of the session also ends the new lease.
func (l *lock) PrepareDetach(ctx context.Context, left time.Duration) error {
	until := time.Now().Add(left)
	kv, _, err := l.b.conn.Get(ctx, l.key)
	if err != nil {
		return err
	}
	if !l.owns(kv) {
		return driver.ErrNotHeld
	}
	mayBeHold, err := l.b.keep(ctx, kv, until, func(id clientv3.LeaseID) error {
		l.session.keys.addLease(l.key, id)
		return l.session.ctx.Err() // End may not have seen the lease
	})
	if err != nil && mayBeHold { // the session's renewals may no longer reach the key
		return corelease.RemainsError{Err: err}
	}
	return err
}

// Detach makes the session forget the key.
func (l *lock) Detach() {
	l.session.held.Delete(l)
	l.discard()
}

// Extend refuses a lock that is not a hold. On another lease, it would outlive its session, or end before it.
func (b *backend) Extend(ctx context.Context, name string, number uint64, ttl time.Duration) error {
	until := time.Now().Add(ttl)
	kv, err := b.holderKey(ctx, name, number)
	if err != nil {
		return err
	}
	if _, ok := parseHold(kv); !ok {
		return &driver.PermanentError{Err: fmt.Errorf("%w: the lock is not detached, so only its holder can renew it", distlock.ErrInvalid)}
	}
	_, err = b.keep(ctx, kv, until, func(clientv3.LeaseID) error { return nil })
	return err
}

// keep makes the key of kv a hold that lasts at least until the given time. It passes each new lease to announce before
// it attaches the key. After an error, mayBeHold reports whether the key is a hold, or may still become one.
func (b *backend) keep(ctx context.Context, kv *mvccpb.KeyValue, until time.Time, announce func(clientv3.LeaseID) error) (mayBeHold bool, _ error) {
	for key, created := string(kv.Key), kv.CreateRevision; kv.GetCreateRevision() == created; {
		_, isHold := parseHold(kv)
		ttl, err := b.neededTTL(ctx, kv, until)
		if errors.Is(err, driver.ErrNotHeld) { // the key is gone with its lease, or has moved before
			last := kv
			if kv, _, err = b.conn.Get(ctx, key); err == nil && kv.GetModRevision() != last.ModRevision {
				continue
			}
			err = cmp.Or(err, b.conn.Wrap(errors.New("a former leader does not know the hold's lease")))
		}
		if err != nil || ttl == 0 {
			return isHold, err
		}
		granted, err := b.conn.Grant(ctx, ttl)
		if err == nil {
			err = announce(granted.ID)
		}
		if err != nil {
			return isHold, err
		}
		r, unanswered, err := b.conn.Txn(ctx, &pb.TxnRequest{
			Compare: conn.Conds{conn.ModifiedAt(key, kv.ModRevision)}, // a late copy does nothing
			Success: conn.Ops{conn.OpPut(key, holdValue(kv, granted), granted.ID)},
			Failure: conn.Ops{conn.OpGet(key)},
		})
		switch {
		case errors.Is(err, driver.ErrNotHeld):
			return isHold || unanswered, b.conn.Wrap(errors.New("the hold's new lease ended before the key had moved"))
		case err != nil:
			return isHold || unanswered, err
		case r.Succeeded, conn.FirstKey(r.Responses[0]).GetLease() == int64(granted.ID): // by an earlier copy
			b.drops.Go(func() { b.dropLeaseOf(context.WithoutCancel(ctx), kv) })
			return true, nil
		}
		b.dropLease(ctx, granted.ID)
		kv = conn.FirstKey(r.Responses[0])
	}
	return false, driver.ErrNotHeld
}

// neededTTL returns the TTL of a new lease with which kv lasts until the given time, and no shorter than it does now. It
// returns 0 if the present lease is enough, and ErrNotHeld if that has ended. It asks the server, since the expiry in the
// value is by another client's clock.
func (b *backend) neededTTL(ctx context.Context, kv *mvccpb.KeyValue, until time.Time) (time.Duration, error) {
	needed := min(max(time.Until(until), time.Second), capabilities.MaxTTL) + time.Second - 1 // Grant rounds down
	h, ok := parseHold(kv)
	if !ok {
		return needed, nil
	}
	asked := time.Now()
	left, err := b.conn.TimeLeft(ctx, clientv3.LeaseID(kv.Lease))
	// A new leader starts the lease again, but a former one may still revoke it at its first end.
	if err != nil || left.Term == h.term && !asked.Add(left.AtLeast).Before(until) {
		return 0, err
	}
	// The server rounds the time left down. With a second to spare, one move also serves all simultaneous calls.
	return min(max(needed+time.Second, left.AtMost), capabilities.MaxTTL), nil
}

// dropLeaseOf revokes the lease of kv if that was a hold, and has since moved or been deleted.
func (b *backend) dropLeaseOf(ctx context.Context, kv *mvccpb.KeyValue) {
	if _, ok := parseHold(kv); ok {
		b.dropLease(ctx, clientv3.LeaseID(kv.Lease))
	}
}

// dropLease revokes a lease without keys, so that long ones do not pile up. The caller waits for a second at most.
func (b *backend) dropLease(ctx context.Context, id clientv3.LeaseID) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if b.conn.Revoke(ctx, id) != nil {
		b.conn.RevokeLater(id)
	}
}
