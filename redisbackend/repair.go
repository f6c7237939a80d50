package redisbackend

import (
	"cmp"
	"context"
	"errors"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/redisnode"
	"example.com/distlock/internal/lib/share"
)

var errForgotten = errors.New("the server no longer has the lock after a restart or failover")

// repair brings a new primary up to date with the ledger. The buckets are on that primary.
func (d *redisDriver) repair(ctx context.Context, buckets []int) error {
	var errs []error
	if d.quarantine > 0 { // otherwise it would begin only when the held locks are released
		errs = append(errs, redisnode.Observe(ctx, d.runUnconfirmed, d.layout, buckets[0]))
	}
	held, released := d.ledger.snapshot(buckets)
	return errors.Join(append(errs, d.recheck(ctx, held), d.releaseAgain(ctx, released))...)
}

// recheck tells holders whose locks are gone. The other locks get back the time of renewals that
// the server has lost, but no more: a fixed lease must not grow.
func (d *redisDriver) recheck(ctx context.Context, held []lease) (failure error) {
	calls := make([]redisconn.Call, len(held))
	for i, h := range held {
		calls[i] = h.lock.extendCall(max(h.until-time.Since(origin), time.Millisecond))
	}
	for i, r := range d.runUnconfirmed(ctx, calls...) {
		switch owned, err := redisnode.Owned(r); {
		case err != nil:
			failure = err
		case !owned && d.ledger.lose(held[i]):
			held[i].lock.Lost(errForgotten)
		}
	}
	return failure
}

// releaseAgain removes locks and places whose release the server has lost. A lock would block its
// name for a TTL, and a place for up to 3 s.
//
// Only the owner repeats a release. A client could also remove any lock whose number is below one that it
// has released, but around a failover a new holder's number can be smaller.
func (d *redisDriver) releaseAgain(ctx context.Context, released []release) (failure error) {
	byOwner := make(map[string]release)
	seen := make(map[string]bool)
	var reads []redisconn.Call
	for _, r := range released {
		if byOwner[share.Tag(string(r.owner[:]), int(r.limit))] = r; !seen[r.name] {
			seen[r.name] = true
			reads = append(reads, redisconn.Call{Script: ownersScript, Keys: []string{d.layout.Lock(r.name), d.layout.Queue(r.name), d.layout.Expiries(r.name)}})
		}
	}
	for _, reply := range d.runUnconfirmed(ctx, reads...) {
		owners, ok := reply.Value.([]any)
		if !ok && !redisconn.WrongType(reply.Err) {
			failure = cmp.Or(reply.Err, redisconn.Unexpected(reply.Value))
		}
		for _, owner := range owners { // the places first, or the lock's release would serve them
			owner, _ := owner.(string)
			if r, ours := byOwner[owner]; ours {
				if err := d.lockOf(r.name, owner, time.Minute).remove(ctx); err != nil && !errors.Is(err, driver.ErrNotHeld) {
					failure = err
				}
			}
		}
	}
	return failure
}
