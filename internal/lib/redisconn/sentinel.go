package redisconn

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/batch"
)

// A dialer is also the hook that makes a client use it.
type dialer func(ctx context.Context, network, address string) (net.Conn, error)

func (d dialer) DialHook(redis.DialHook) redis.DialHook                                  { return redis.DialHook(d) }
func (dialer) ProcessHook(h redis.ProcessHook) redis.ProcessHook                         { return h }
func (dialer) ProcessPipelineHook(h redis.ProcessPipelineHook) redis.ProcessPipelineHook { return h }

// shareLookups returns a replacement for failover, the dialer of a Sentinel client. That one asks a Sentinel for each dial,
// so a burst needs as many connections to the Sentinel, and a dial that runs out of time can make go-redis drop it for all.
// Here one lookup runs at a time. It serves all dials that began before it, and goes on if they give up.
func shareLookups(failover, dial dialer, lim *dialLimit, timeout time.Duration) dialer {
	ask := func(ctx context.Context) error {
		_, err := failover(ctx, NoNetwork, FailoverAddr)
		return err
	}
	var patience atomic.Int64 // with the present Sentinel; 0 if go-redis has none
	lookups := batch.New(1, 1<<10, func(_ context.Context, dials []struct{}) []error {
		err := AskSentinels(context.Background(), ask, time.Duration(patience.Swap(0)), 2*timeout)
		if err == nil || TimedOut(err) {
			patience.Store(int64(dialTimeout)) // a quiet client must first connect to it again
		}
		return slices.Repeat([]error{err}, len(dials))
	})
	lookups.Slow = dialTimeout + 3*timeout // longer than any lookup
	lim.locate = func(ctx context.Context) error {
		failure, _, err := lookups.Do(ctx, struct{}{})
		return cmp.Or(err, failure)
	}
	return func(ctx context.Context, network, _ string) (net.Conn, error) {
		if network == lookupNetwork {
			return lookupResult{address: &lim.address}, nil
		}
		if err := locateUnlessInUse(ctx, lim); err != nil {
			return nil, err
		}
		address := lim.address.Load().(string)
		conn, err := dial(ctx, network, address)
		if conn == nil { // after an error, or on NoNetwork
			return nil, err
		}
		return whileNamed(conn, address, &lim.address), err
	}
}

// locateUnlessInUse looks up the primary for a dial. If the Sentinels fail or are slow, it settles for the present one,
// provided that this has just answered on another connection. If the lookup then names another, see primaryConn.
func locateUnlessInUse(ctx context.Context, lim *dialLimit) error {
	const justNow, slow = 250 * time.Millisecond, 500 * time.Millisecond
	since := time.Now().Add(-justNow).UnixNano()
	inUse := func() bool { return lim.address.Load() != nil && lim.answeredAt.Load() > since } // a Sentinel's error is an answer too
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer time.AfterFunc(slow, func() {
		if inUse() {
			cancel()
		}
	}).Stop()
	if err := lim.locate(ctx); err != nil && !inUse() {
		return err
	}
	return nil
}

// lookupNetwork makes the dialer of shareLookups return a lookupResult. A client has no other place for data of ours.
const lookupNetwork = "lookup"

type lookupResult struct {
	net.Conn // nil
	address  *atomic.Value
}

// NamedPrimary returns a function that tells to which primary the connections of c lead, without a request. c must be
// from NewSentinelClient.
func NamedPrimary(c redis.UniversalClient) func() string {
	conn, _ := c.(*redis.Client).Options().Dialer(context.Background(), lookupNetwork, "")
	result := conn.(lookupResult)
	return func() string {
		address, _ := result.address.Load().(string) // empty before the first dial
		return address
	}
}

// AskSentinels calls ask, which makes go-redis ask for the primary. Its present Sentinel must answer within patience.
// If that fails or patience is 0, another call gives go-redis limit to choose a Sentinel, and to subscribe there.
func AskSentinels(ctx context.Context, ask func(context.Context) error, patience, limit time.Duration) error {
	present := sentinelContext{parent: ctx, patience: patience}
	defer func() {
		present.use() // sets cancel
		present.cancel()
	}()
	if patience > 0 && ask(&present) == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit) // the user's client needs one after Close too
	defer cancel()
	return ask(ctx)
}

// A sentinelContext makes go-redis leave a Sentinel that is silent for longer than patience.
//
// go-redis keeps the Sentinel after a failed request if the context says DeadlineExceeded, and with the usual
// timeouts the context of a dial always does. Without a deadline, its retries would take 40 s. So this
// context has another error, against the rule of package context.
//
// Its time begins at its first use. Before that, go-redis may wait for a goroutine that is choosing a
// Sentinel, and the chosen one is not to blame for the wait.
type sentinelContext struct {
	parent   context.Context
	patience time.Duration
	begin    sync.Once
	timed    context.Context
	cancel   context.CancelFunc
}

var errSilentSentinel = errors.New("no reply in time")

func (c *sentinelContext) use() context.Context {
	c.begin.Do(func() { c.timed, c.cancel = context.WithTimeout(c.parent, c.patience) })
	return c.timed
}

func (c *sentinelContext) Deadline() (time.Time, bool) { return c.use().Deadline() }
func (c *sentinelContext) Done() <-chan struct{}       { return c.use().Done() }
func (c *sentinelContext) Value(key any) any           { return c.use().Value(key) }

func (c *sentinelContext) Err() error {
	err := c.use().Err()
	if errors.Is(err, context.DeadlineExceeded) {
		return errSilentSentinel
	}
	return err
}
