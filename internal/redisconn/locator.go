package redisconn

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"example.com/distlock/internal/core/task"
)

// A Locator finds the primary for the Sentinel client of a URL.
//
// By itself, go-redis asks a Sentinel for each dial. So a burst needs as many connections to the Sentinel, and a dial that
// runs out of time can make go-redis drop it for all. A Locator runs one lookup at a time. That serves all dials that began
// before it, and goes on if they give up.
type Locator struct {
	limit    *dialLimit // has the address of the primary
	connect  dialer     // to an address
	failover dialer     // of go-redis: it asks the Sentinels, and then calls connectOrRecord
	timeout  time.Duration

	lookups  task.Shared[struct{}]
	patience atomic.Int64 // with the present Sentinel; 0 if go-redis has none
}

// newLocator returns a Locator whose field failover is still to be set. timeout is that of a dial.
func newLocator(limit *dialLimit, connect dialer, timeout time.Duration) *Locator {
	l := &Locator{limit: limit, connect: connect, timeout: timeout}
	l.lookups.Stale = dialTimeout + 3*timeout // longer than any lookup
	limit.locate = l.awaitLookup
	return l
}

// Primary returns the address to which the client's connections lead, without a request. It is empty before the first dial.
func (l *Locator) Primary() string {
	address, _ := l.limit.address.Load().(string)
	return address
}

// Locate asks the Sentinels for the primary, and makes the client leave a former one. If the Sentinels fail or are slow,
// it settles for the present primary, provided that this has just answered. If the lookup then names another, see
// primaryConn.
func (l *Locator) Locate(ctx context.Context) error {
	const justNow, slow = 250 * time.Millisecond, 500 * time.Millisecond
	since := time.Now().Add(-justNow).UnixNano()
	inUse := func() bool { return l.Primary() != "" && l.limit.answeredAt.Load() > since } // a Sentinel's error is an answer too

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	settle := time.AfterFunc(slow, func() {
		if inUse() {
			cancel()
		}
	})
	defer settle.Stop()
	if err := l.awaitLookup(ctx); err != nil && !inUse() {
		return err
	}
	return nil
}

// awaitLookup returns the result of a lookup that begins after the call. An earlier one may have missed a switch.
func (l *Locator) awaitLookup(ctx context.Context) error {
	called := time.Now()
	fresh := func(lookup *task.Attempt[struct{}]) bool { return !lookup.Began.Before(called) }
	for ctx.Err() == nil {
		lookup := l.lookups.JoinUnless(ctx, fresh, l.lookUp)
		_, err := lookup.Wait(ctx)
		if fresh(lookup) {
			return err
		}
	}
	return ctx.Err()
}

// onlyRecord takes the place of the network in a lookup. go-redis has no call that asks for the primary and closes the
// connections to a former one, except its dialer. That passes the network on to ours, along with the primary's address.
const onlyRecord = "none"

func (l *Locator) lookUp() (struct{}, error) {
	ask := func(ctx context.Context) error {
		_, err := l.failover(ctx, onlyRecord, FailoverAddr)
		return err
	}
	patience := time.Duration(l.patience.Swap(0))
	err := AskSentinels(context.Background(), ask, patience, 2*l.timeout)
	if err == nil || TimedOut(err) {
		l.patience.Store(int64(dialTimeout)) // a quiet client must first connect to it again
	}
	return struct{}{}, err
}

// connectOrRecord is the dialer that go-redis gets. It connects to Sentinels, and learns the result of each lookup.
func (l *Locator) connectOrRecord(ctx context.Context, network, address string) (net.Conn, error) {
	if network == onlyRecord {
		l.limit.aim(address)
		return nil, nil
	}
	return l.connect(ctx, network, address)
}

// dialPrimary replaces the dialer of the Sentinel client.
func (l *Locator) dialPrimary(ctx context.Context, network, _ string) (net.Conn, error) {
	if err := l.Locate(ctx); err != nil {
		return nil, err
	}
	address := l.Primary()
	conn, err := l.connect(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return whileNamed(conn, address, &l.limit.address), nil
}
