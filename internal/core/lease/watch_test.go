package lease_test

import (
	"context"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/memserver"
	"example.com/distlock/internal/optional"
	"example.com/distlock/internal/test/coretest"
)

const roundTrip = 100 * time.Millisecond

type sharingInspector interface {
	driver.Sharer
	driver.Inspector
}

// A batchReader is a driver with a quarantine, whose reads take a roundTrip. It announces no loss of an exclusive lock.
type batchReader struct {
	sharingInspector
	e               *env
	requests, names atomic.Int64
}

func newBatchReader(e *env) (*distlock.Client, *batchReader) {
	d := &batchReader{sharingInspector: memserver.NewDriver(e.Store, &memserver.Options{Name: "a"}).(sharingInspector), e: e}
	l, err := distlock.New(d, distlock.WithTTL(ttl))
	e.Is(err, nil)
	e.Cleanup(func() { _ = l.Close() })
	return l, d
}

func (*batchReader) Quarantine() quarantine.Policy { return quarantine.Policy{Length: ttl} }
func (*batchReader) OnHolding(func() bool)         {}

func (d *batchReader) NewLock(r driver.Request) driver.Lock {
	r.Lost = nil
	return d.sharingInspector.NewLock(r)
}

func (d *batchReader) Holders(ctx context.Context, name string) ([]driver.Info, error) {
	d.request(ctx, name)
	return d.sharingInspector.Holders(ctx, name)
}

func (d *batchReader) ReadAll(ctx context.Context, names []string) []optional.Reading {
	d.request(ctx, names...)
	readings := make([]optional.Reading, len(names))
	for i, name := range names {
		holders, err := d.sharingInspector.Holders(ctx, name)
		readings[i].Err = err
		for _, h := range slices.Backward(holders) { // the order is up to the driver
			readings[i].Numbers = append(readings[i].Numbers, h.Number)
		}
	}
	return readings
}

func (d *batchReader) request(ctx context.Context, names ...string) {
	if len(names) > 100 {
		d.e.Errorf("a read of %d locks", len(names))
	}
	d.requests.Add(1)
	d.names.Add(int64(len(names)))
	task.Sleep(ctx, roundTrip)
}

func TestManyFixedLeasesShareTheirReads(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		const exclusive, sharers, rounds = 999, 250, 6
		l, d := newBatchReader(e)
		var locks []*distlock.Lock
		for i := range exclusive {
			locks = append(locks, e.Lock(l, strconv.Itoa(i), longLeases["fixed"]))
			if i < sharers {
				locks = append(locks, e.Lock(l, "shared", longLeases["fixed"], distlock.Shared()))
			}
		}
		time.Sleep(rounds*ttl/3 + 2*roundTrip)
		if lost := slices.DeleteFunc(locks, func(lk *distlock.Lock) bool { return lk.Err() == nil }); len(lost) > 0 {
			e.Errorf("%d of %d locks are lost: %v", len(lost), exclusive+sharers, lost[0].Err())
		}
		// A request may start before it is full, if an earlier one ends while the Watches wake.
		if requests, names := d.requests.Load(), d.names.Load(); requests > 20*rounds || names > (exclusive+10)*rounds {
			e.Errorf("%d requests have read %d names in %d rounds, want many names in a request, and one read for many sharers", requests, names, rounds)
		}
	})
}

func TestFixedLeasesInOneReadHaveTheirOwnResults(t *testing.T) {
	coretest.Bubble(t, kind{}, func(e *env) {
		l, d := newBatchReader(e)
		fixed := longLeases["fixed"]
		unreadable, removed, kept := e.Lock(l, "unreadable", fixed), e.Lock(l, "removed", fixed), e.Lock(l, "kept", fixed)
		e.Inject(memserver.Fault{Op: memserver.Inspect, Lock: "unreadable", Kind: memserver.FailBefore, Times: -1})
		e.Store.Expire("removed")
		if e.Lost(removed, ttl/3+roundTrip, distlock.ReasonRevoked); d.requests.Load() != 1 {
			e.Errorf("%d requests, want 1", d.requests.Load())
		}
		e.Is(e.Lost(unreadable, ttl, distlock.ReasonExpired), memserver.ErrInjected)
		e.NeverLost(kept, 2*ttl)
	})
}
