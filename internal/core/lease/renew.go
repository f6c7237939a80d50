package lease

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/clock"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/optional"
)

const maxBatch = 100 // locks in one request; the limit is documented in driver.BatchRenewer and optional.BatchReader

// A Keeper sends the renewals of a Client, and the reads of its Watches. A lease that ends before its first
// renewal never touches the Keeper's mutexes.
type Keeper struct {
	Holders atomic.Int64 // of the Client; they count themselves

	clock  *clock.Clock
	tasks  *task.Group
	d      driver.Driver
	margin Margin
	limit  time.Duration       // the length of the quarantine, or 0
	perTTL int                 // renewals
	batch  driver.BatchRenewer // nil if each lease needs a request
	origin time.Time           // a random time before NewKeeper; see renewalAt

	renewals sender[*Lease]
	reads    sender[*Watch] // separate, so that no renewal waits for them
}

// NewKeeper returns a Keeper for leases of d. Most of them have this ttl. limit is the length of the quarantine, or 0.
func NewKeeper(c *clock.Clock, g *task.Group, d driver.Driver, m Margin, ttl, limit time.Duration) *Keeper {
	k := &Keeper{clock: c, tasks: g, d: d, margin: m, limit: limit, perTTL: max(3, d.Capabilities().RenewalsPerTTL), origin: time.Now().Add(-rand.N(ttl))}
	k.renewals = sender[*Lease]{clock: c, tasks: g, size: 1, send: k.renew}
	k.reads = sender[*Watch]{clock: c, tasks: g, size: 1, send: k.read}
	_, sessions := d.(driver.SessionDriver)
	if batch, ok := d.(driver.BatchRenewer); ok && !sessions {
		k.batch, k.renewals.size = batch, maxBatch
	}
	if _, ok := d.(optional.BatchReader); ok {
		k.reads.size = maxBatch
	}
	return k
}

func (k *Keeper) interval(ttl time.Duration) time.Duration {
	return k.Limited(ttl) / time.Duration(k.perTTL)
}

// retryPause returns the pause after a failed renewal. It allows several retries before the deadline, and a third try
// even if two have used up their timeouts.
func (k *Keeper) retryPause(ttl time.Duration) time.Duration {
	ttl = k.Limited(ttl)
	return min(ttl/20+rand.N(ttl/40+1), k.interval(ttl))
}

// renewalAt returns the time of the next renewal after one that was sent at from. It rounds
// the time down, by up to a tenth of the interval, to a grid that starts at k.origin. So
// the renewals of one Client fall together and fit in one batch, while different Clients,
// whose grids start at random times, send theirs at different times.
func (k *Keeper) renewalAt(from time.Time, ttl time.Duration) time.Time {
	interval := k.interval(ttl)
	grid := max(interval/10, time.Millisecond)
	if interval <= grid {
		return from.Add(interval)
	}
	since := from.Add(interval).Sub(k.origin)
	return k.origin.Add(since - since%grid)
}

// renew renews leases with one request.
func (k *Keeper) renew(leases []*Lease) {
	batch, limit := make([]renewal, 0, len(leases)), leases[0].Valid().Length/4
	for _, l := range leases {
		if r, ok := l.beginRenewal(); ok {
			batch, limit = append(batch, r), min(limit, l.Valid().Length/4)
		}
	}
	if len(batch) == 0 {
		return
	}
	ctx, sent := k.tasks.Background(context.Background(), limit), time.Now()
	defer ctx.Cancel()
	_, err := k.tasks.Call(ctx, func(ctx context.Context) error { return k.send(ctx, batch, sent) })
	for i := range batch {
		r := renewal{lease: batch[i].lease, waiters: batch[i].waiters, err: err}
		if err == nil { // otherwise send may still be running
			r = batch[i]
		}
		r.finish(sent)
	}
}

// send calls the driver. It fills in the results of batch, or returns the error of the whole request.
func (k *Keeper) send(ctx context.Context, batch []renewal, sent time.Time) (err error) {
	if s, ok := batch[0].lease.listener.(*Session); ok {
		batch[0].expiry, err = s.Server.Renew(ctx)
		return err
	}
	locks := make([]driver.Lock, len(batch))
	for i, r := range batch {
		locks[i], batch[i].expiry = r.lease.lock, driver.Expiry{From: sent, TTL: r.lease.TTL()}
	}
	if awaited := len(batch) == 1 && len(batch[0].waiters) > 0; awaited || k.batch == nil {
		return locks[0].Renew(ctx)
	}
	errs := k.batch.RenewAll(ctx, locks)
	if len(errs) != len(locks) {
		return fmt.Errorf("distlock: the driver returned %d results for %d renewals", len(errs), len(locks))
	}
	for i, err := range errs {
		batch[i].err = err
	}
	return nil
}

// A renewal is a Lease's part in a request.
type renewal struct {
	lease   *Lease
	waiters []chan error
	expiry  driver.Expiry // if the request succeeds
	err     error
}

// beginRenewal returns false if l has ended, or is being renewed.
func (l *Lease) beginRenewal() (r renewal, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.check() != nil || l.renewing {
		return r, false
	}
	r = renewal{lease: l, waiters: l.waiters}
	l.renewing, l.waiters = true, nil
	l.plan(time.Time{})
	return r, true
}

// finish applies the result of a renewal that was sent at sent.
func (r renewal) finish(sent time.Time) {
	l := r.lease
	if l.renewed(sent, r.expiry, r.err) {
		l.listener.Renewed(r.err)
	}
	for _, w := range r.waiters {
		w <- r.err
	}
}

func (l *Lease) renewed(sent time.Time, e driver.Expiry, err error) (alive bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.check() != nil {
		return false // a late reply does not undo a loss, even if the timer is later still
	}
	l.lastErr = err
	switch {
	case errors.Is(err, driver.ErrNotHeld):
		l.lose(&Loss{Cause: Revoked, Err: err, Refused: true})
		return false
	case err == nil:
		l.extend(e)
		l.plan(l.k.renewalAt(sent, l.ttl))
	default:
		// The pauses shrink toward the deadline. Otherwise the last one could outlast both the outage and the lease.
		pause := min(l.k.retryPause(l.ttl), max(l.k.clock.Remaining(l.valid())/2, l.k.Limited(l.ttl)/100))
		l.plan(time.Now().Add(pause))
	}
	l.renewing = false
	if len(l.waiters) > 0 {
		l.renewNow()
	}
	return true
}
