package lease

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/core/clock"
	"example.com/distlock/internal/lib/core/task"
)

const (
	maxRenewals = 8                      // concurrent requests; leaves connections free for other calls
	slowRenewal = 100 * time.Millisecond // after this time, a request no longer counts for maxRenewals
	maxBatch    = 100                    // locks in one request; the limit is documented in driver.BatchRenewer
)

// A Keeper sends the renewals of a Client. A lease that ends before its first renewal never touches
// the Keeper's mutex.
type Keeper struct {
	clock  *clock.Clock
	tasks  *task.Group
	margin Margin
	perTTL int                 // renewals
	batch  driver.BatchRenewer // nil if each lease needs a request
	size   int                 // of a batch
	origin time.Time           // a random time before NewKeeper; see renewalAt

	mu      sync.Mutex
	timer   clock.Timer
	due     []*Lease
	running int
}

// NewKeeper returns a Keeper for leases of d. Most of them have this ttl.
func NewKeeper(c *clock.Clock, g *task.Group, d driver.Driver, m Margin, ttl time.Duration) *Keeper {
	k := &Keeper{clock: c, tasks: g, margin: m, perTTL: max(3, d.Capabilities().RenewalsPerTTL), size: 1, origin: time.Now().Add(-rand.N(ttl))}
	_, sessions := d.(driver.SessionDriver)
	if batch, ok := d.(driver.BatchRenewer); ok && !sessions {
		k.batch, k.size = batch, maxBatch
	}
	return k
}

func (k *Keeper) interval(ttl time.Duration) time.Duration { return ttl / time.Duration(k.perTTL) }

// retryPause returns the pause after a failed renewal. It allows several retries before the deadline.
func (k *Keeper) retryPause(ttl time.Duration) time.Duration {
	return min(ttl/20+rand.N(ttl/20+1), k.interval(ttl))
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

// add renews l at the next alarm. By then the clock has woken all leases that are due with l.
func (k *Keeper) add(l *Lease) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.due = append(k.due, l)
	if len(k.due) == 1 {
		k.clock.Set(&k.timer, k, time.Now())
	}
}

// Wake implements clock.Sleeper. It starts the requests for which there is room.
func (k *Keeper) Wake() {
	k.mu.Lock()
	defer k.mu.Unlock()
	for k.running < maxRenewals && len(k.due) > 0 {
		batch := k.due[:min(len(k.due), k.size)]
		k.due = k.due[len(batch):]
		if len(k.due) == 0 {
			k.due = nil
		}
		k.running++
		k.tasks.Go(func() {
			makeRoom := sync.OnceFunc(func() {
				k.mu.Lock()
				k.running--
				k.mu.Unlock()
				k.Wake()
			})
			defer makeRoom()
			// A request without a reply must not keep locks on other servers from being renewed.
			defer time.AfterFunc(slowRenewal, makeRoom).Stop()
			k.renew(batch)
		})
	}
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
	if k.batch == nil {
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
	if l.loss != nil || l.renewing {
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
	if errors.Is(r.err, driver.ErrNotHeld) {
		l.Lose(Revoked, r.err)
	}
	for _, w := range r.waiters {
		w <- r.err
	}
}

func (l *Lease) renewed(sent time.Time, e driver.Expiry, err error) (alive bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.loss != nil {
		return false // a late reply does not undo a loss
	}
	l.lastErr = err
	switch {
	case errors.Is(err, driver.ErrNotHeld):
		return true
	case err == nil:
		l.extend(e)
		l.plan(l.k.renewalAt(sent, l.ttl))
	default:
		l.plan(time.Now().Add(l.k.retryPause(l.ttl)))
	}
	l.renewing = false
	if len(l.waiters) > 0 {
		l.renewNow()
	}
	return true
}
