package etcdbackend

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/internal/core/task"
)

var errDeleted = errors.New("etcd: the lock's key was deleted")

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
	sweeps    task.Shared[struct{}]
}

// OpenSession implements driver.SessionDriver.
func (b *backend) OpenSession(ctx context.Context, ttl time.Duration) (driver.Session, driver.Expiry, error) {
	granted, err := b.conn.Grant(ctx, ttl)
	if err == nil && granted.MinTerm != granted.MaxTerm {
		// The first renewal would have to replace this lease, which fails if the cluster is full by then. The
		// next lease is surely not from an earlier term. This one has no keys, and expires.
		granted, err = b.conn.Grant(ctx, ttl)
	}
	if err != nil {
		return nil, driver.Expiry{}, err
	}
	s, first := &session{b: b, ttl: granted.TTL}, &lease{id: granted.ID, minTerm: granted.MinTerm, maxTerm: granted.MaxTerm}
	first.complete.Store(true)
	s.lease.Store(first)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s, granted.Expiry, nil
}

// Renew sends a keepalive, which renews the lease and all keys attached to it.
func (s *session) Renew(ctx context.Context) (driver.Expiry, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)() // End stops the retries
	renewed := s.lease.Load()
	expiry, err := s.b.conn.KeepAlive(ctx, renewed.id, renewed.maxTerm)
	if err != nil {
		return driver.Expiry{}, err
	}
	if err := s.followLeader(ctx, renewed); err != nil {
		return driver.Expiry{}, err
	}
	if err := s.ensureCheck(ctx); err != nil {
		return driver.Expiry{}, err
	}
	s.sweeps.Trigger(s.sweep)
	expiry.TTL = min(expiry.TTL, s.ttl) // rely on no more than was granted
	return expiry, nil
}

// End revokes the leases, which deletes all keys attached to them.
//
// If End keeps failing, distlock leaves the leases to expire. But they do not expire while the cluster is down, and
// then start again. Their locks would stay taken for a TTL after the outage, so the revocation goes on.
func (s *session) End(ctx context.Context) error {
	s.cancel()
	var errs []error
	for _, id := range append(s.leasesInUse(), s.keys.addedLeases()...) {
		if err := s.b.conn.Revoke(ctx, id); err != nil {
			s.b.conn.RevokeLater(id)
			errs = append(errs, err)
		}
	}
	return cmp.Or(errs...)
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
	var keys []string
	for l := range s.held.Range {
		held, keys = append(held, l.(*lock)), append(keys, l.(*lock).key)
	}
	kvs, err := s.b.conn.Read(ctx, conn.OpStat, keys)
	if err != nil {
		return err
	}
	for i, l := range held {
		if kvs[i].GetCreateRevision() == l.revision {
			continue
		}
		if _, stillHeld := s.held.LoadAndDelete(l); stillHeld {
			l.req.Lost(errDeleted)
		}
	}
	s.unchecked.Store(false)
	return nil
}
