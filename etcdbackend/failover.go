package etcdbackend

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
)

// This file moves a session to a new lease after each change of the leader.
//
// A leader that was frozen goes on as the leader for a moment when it wakes up. It revokes the
// leases that have expired by its own clock, although its successor has renewed them, and
// the successor applies that. It also confirms renewals that the successor never sees.
// So a renewal counts only if the leader that has granted the lease is still in office.
//
// etcd 3.6.5 and 3.7.5 have this race. 3.5.13 asks a majority first, but can freeze after that. Merely
// distrusting the old lease would be as safe as the move, but would cost all locks at each election.
//
// A cluster at its quota grants no lease, so renewals fail after an election. The locks keep their
// deadlines, before which no leader revokes them, and move if the cluster is repaired by then. It is not
// enough that the former leader has stepped down: it still proposes the revocations that it has begun.

// A lease is one of the leases that a session has had.
type lease struct {
	id               clientv3.LeaseID
	minTerm, maxTerm uint64 // see conn.Lease
	previous         *lease // nil for the first

	aborts   [buckets]atomic.Int64 // last known revisions of the abort keys; 0 if a key does not exist
	complete atomic.Bool           // the keys of previous leases have moved here
}

var errLeaseReplaced = errors.New("etcd: the lease of this attempt has ended after a change of the leader")

// followLeader is called after the lease old has been renewed. If the leader has changed, it moves the
// session's keys to a new lease, which lasts longer than that renewal. After an error, the next call
// goes on with the move.
func (s *session) followLeader(ctx context.Context, old *lease) error {
	term, err := s.b.conn.Term(ctx)
	if err != nil {
		return err
	}
	current := old
	if term != old.minTerm {
		granted, err := s.b.conn.Grant(ctx, s.ttl)
		if err != nil {
			return err
		}
		current = &lease{id: granted.ID, minTerm: granted.MinTerm, maxTerm: granted.MaxTerm, previous: old}
		if !s.lease.CompareAndSwap(old, current) {
			return s.b.conn.Wrap(errors.New("an earlier renewal is still running"))
		}
	}
	if current.complete.Load() {
		return nil
	}
	if _, err := s.move(ctx, s.keys.all()); err != nil {
		return err
	}
	current.complete.Store(true)
	return nil
}

// move attaches the keys that exist to the current lease, and returns them as they were before.
// That keeps their create revisions, and so their tokens and their places in the queues.
func (s *session) move(ctx context.Context, keys []string) ([]*mvccpb.KeyValue, error) {
	for {
		kvs, err := s.b.conn.Read(ctx, conn.OpGet, keys)
		if err != nil {
			return nil, err
		}
		to := s.lease.Load() // after the read, so that no key moves back
		if err := s.ctx.Err(); err != nil {
			return nil, s.b.conn.Wrap(err) // End may not have seen this lease
		}
		var ops conn.Ops
		for _, kv := range kvs {
			if kv != nil && to.previous.includes(kv.Lease) {
				key := string(kv.Key)
				unchanged := conn.ModifiedAt(key, kv.ModRevision) // a late copy does nothing
				ops = append(ops, conn.OpTxn(conn.If(unchanged, conn.OpPut(key, string(kv.Value), to.id))))
			}
		}
		results, err := s.b.conn.Do(ctx, ops...)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(results, func(op *pb.ResponseOp) bool { return !op.GetResponseTxn().Succeeded }) {
			return kvs, nil
		}
	}
}

// includes reports whether id is that of l or of a lease before it. l may be nil.
func (l *lease) includes(id int64) bool {
	for ; l != nil; l = l.previous {
		if int64(l.id) == id {
			return true
		}
	}
	return false
}

// leasesInUse returns the current lease, and the earlier ones that may have keys. Those keys have not moved
// yet, or belong to attempts that began with that lease, whose requests may arrive after the move.
func (s *session) leasesInUse() (ids []clientv3.LeaseID) {
	keys, unmoved := s.keys.all(), true
	for l := s.lease.Load(); l != nil; l = l.previous {
		if unmoved || slices.ContainsFunc(keys, func(key string) bool { return s.b.leaseOf(key) == l.id }) {
			ids = append(ids, l.id)
		}
		unmoved = unmoved && !l.complete.Load()
	}
	return ids
}

// catchUp moves the key of an attempt if the session has changed its lease since the attempt began. The
// key may have been put after followLeader had looked for it.
func (l *lock) catchUp(ctx context.Context) error {
	if l.lease == l.session.lease.Load() {
		return nil
	}
	kvs, err := l.session.move(ctx, []string{l.key})
	// A missing lease is the new one. The key still exists then, so the attempt goes on.
	if errors.Is(err, driver.ErrNotHeld) || err == nil && !l.owns(kvs[0]) {
		return errLeaseReplaced
	}
	return notPermanent(err)
}

// leaseReplaced reports whether err says that the attempt's lease has ended, and the session has another.
func (l *lock) leaseReplaced(err error) bool {
	return errors.Is(err, driver.ErrNotHeld) && l.lease != l.session.lease.Load()
}
