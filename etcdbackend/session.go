package etcdbackend

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/driver"
)

// checkBatch is how many keys checkLocks and sweep read in one transaction. By default,
// servers allow 128.
const checkBatch = 100

// A session is one lease at a time. The keys of its locks are attached to it.
type session struct {
	b     *backend
	lease atomic.Pointer[lease] // changes with the leader
	ttl   time.Duration         // as granted

	ctx    context.Context // canceled by End
	cancel context.CancelFunc

	keys      keys
	held      sync.Map    // the set of held locks; its keys are of type *lock
	unchecked atomic.Bool // checkLocks has not succeeded since the last renewal
	sweeping  atomic.Bool // whether sweep is running
}

// OpenSession implements driver.SessionDriver.
func (b *backend) OpenSession(ctx context.Context, ttl time.Duration) (driver.Session, driver.Expiry, error) {
	granted, err := b.grant(ctx, ttl)
	if err == nil && granted.earliest != granted.latest {
		// The first renewal would have to replace this lease, which fails if the cluster is full by then. The
		// next lease is surely not from an earlier term. This one has no keys, and expires.
		b.term.Store(granted.latest)
		granted, err = b.grant(ctx, ttl)
	}
	if err != nil {
		return nil, driver.Expiry{}, err
	}
	s, first := &session{b: b, ttl: granted.TTL}, &lease{id: granted.id, term: granted.earliest}
	first.complete.Store(true)
	s.lease.Store(first)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s, granted.Expiry, nil
}

// A grantedLease is a new lease.
type grantedLease struct {
	id clientv3.LeaseID
	driver.Expiry

	// The lease was granted in one of the Raft terms from earliest to latest. The reply alone does not tell
	// in which: a server fills in the term when it sends the reply, which can be after an election.
	earliest, latest uint64
}

// grant requests a lease. The server chooses the lease's ID. So if the request is sent twice
// and both copies arrive, there are two leases, and the unused one expires after its TTL. If
// grant chose the ID, a late copy could restore the lease after its end.
func (b *backend) grant(ctx context.Context, ttl time.Duration) (grantedLease, error) {
	var from time.Time
	var r *etcdserverpb.LeaseGrantResponse
	before := b.term.Load() // set since Check
	_, err := b.retry(ctx, func(ctx context.Context) (err error) {
		from = time.Now()
		r, err = b.leases.LeaseGrant(ctx, &etcdserverpb.LeaseGrantRequest{TTL: int64(ttl / time.Second)})
		return err
	})
	if err != nil {
		return grantedLease{}, b.classify(ctx, err)
	}
	expiry := driver.Expiry{From: from, TTL: time.Duration(r.TTL) * time.Second}
	after := r.Header.GetRaftTerm() // lower than before after a restore
	return grantedLease{clientv3.LeaseID(r.ID), expiry, min(cmp.Or(before, after), after), after}, nil
}

// Renew sends a keepalive, which renews the lease and all keys attached to it.
func (s *session) Renew(ctx context.Context) (driver.Expiry, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)() // End stops the retries
	var from time.Time
	var ttl int64
	var st stream
	renewed := s.lease.Load()
	_, err := s.b.retryPrepared(ctx, func() (err error) {
		st, err = s.b.keepalives.take(ctx)
		return err
	}, func(ctx context.Context) (err error) {
		from = time.Now()
		ttl, err = s.b.keepalives.send(ctx, st, renewed.id)
		return err
	})
	if err != nil {
		return driver.Expiry{}, s.b.classify(ctx, err)
	}
	if ttl <= 0 {
		return driver.Expiry{}, driver.ErrNotHeld
	}
	if err := s.followLeader(ctx, renewed); err != nil {
		return driver.Expiry{}, s.b.classify(ctx, err)
	}
	if err := s.ensureCheck(ctx); err != nil {
		return driver.Expiry{}, s.b.classify(ctx, err)
	}
	go s.sweep()
	seconds := min(ttl, int64(s.ttl/time.Second)) // rely on no more than was granted
	return driver.Expiry{From: from, TTL: time.Duration(seconds) * time.Second}, nil
}

// End revokes the leases, which deletes all keys attached to them.
func (s *session) End(ctx context.Context) error {
	s.cancel()
	var errs []error
	for _, id := range s.leasesInUse() {
		if err := s.b.revoke(ctx, id); err != nil {
			s.b.revoker.add(id)
			errs = append(errs, err)
		}
	}
	return cmp.Or(errs...)
}

func (b *backend) revoke(ctx context.Context, lease clientv3.LeaseID) error {
	_, err := b.retry(ctx, func(ctx context.Context) error {
		_, err := b.leases.LeaseRevoke(ctx, &etcdserverpb.LeaseRevokeRequest{ID: int64(lease)})
		return err
	})
	if err = b.classify(ctx, err); errors.Is(err, driver.ErrNotHeld) {
		return nil
	}
	return err
}

// ensureCheck runs checkLocks for a renewal. It usually does not wait, since each request may meet a silent
// member. But unless the last check has succeeded, the renewal depends on this one. Otherwise a lock whose
// key is gone would last for as long as the checks fail.
func (s *session) ensureCheck(ctx context.Context) error {
	if s.unchecked.Swap(true) {
		return s.checkLocks(ctx)
	}
	go func() { _ = s.checkLocks(s.ctx) }()
	return nil
}

// checkLocks reads the keys of all held locks, and reports a lock as lost if its key is
// gone. It runs after each renewal, since somebody may have deleted a key although the
// lease still exists. Besides, old servers may renew a lease that has been revoked.
//
// For 10,000 locks, that costs the server 0.2 s of CPU time per renewal. A watch for each key would only
// tell holders sooner that an operator has deleted it.
func (s *session) checkLocks(ctx context.Context) error {
	var held []*lock
	for l := range s.held.Range {
		held = append(held, l.(*lock))
	}
	for batch := range slices.Chunk(held, checkBatch) {
		var keys []string
		for _, l := range batch {
			keys = append(keys, l.key)
		}
		kvs, err := s.read(ctx, keys, clientv3.WithKeysOnly())
		if err != nil {
			return err
		}
		for i, l := range batch {
			if kvs[i].GetCreateRevision() == l.revision {
				continue
			}
			if _, held := s.held.LoadAndDelete(l); held {
				l.req.Lost(errDeleted)
			}
		}
	}
	s.unchecked.Store(false)
	return nil
}

// read returns keys, in the same order. A key that does not exist is nil.
func (s *session) read(ctx context.Context, keys []string, opts ...clientv3.OpOption) ([]*mvccpb.KeyValue, error) {
	var ops []clientv3.Op
	for _, key := range keys {
		ops = append(ops, clientv3.OpGet(key, opts...))
	}
	results, err := s.b.doAll(ctx, ops)
	if err != nil {
		return nil, err
	}
	var kvs []*mvccpb.KeyValue
	for _, result := range results {
		kvs = append(kvs, firstKey(result))
	}
	return kvs, nil
}
