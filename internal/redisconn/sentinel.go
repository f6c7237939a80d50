package redisconn

import (
	"context"
	"errors"
	"sync"
	"time"
)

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
