package conn

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/redisconn"
)

// A discovery makes go-redis ask the Sentinels for the primary when a request gets no reply. A nil
// discovery does nothing.
//
// go-redis listens to one Sentinel, and asks it only when it needs a new connection. That Sentinel often
// shares the primary's host. If the host fails, go-redis hears of no switch, and tries its idle connections
// one by one. Then it asks the same silent Sentinel again and again; see redisconn.AskSentinels.
type discovery struct {
	ask         func(context.Context) error
	dialTimeout time.Duration              // of the client
	ctx         context.Context            // canceled by Conn.Close
	runs        task.Shared[time.Duration] // the result of a run is the pause after it
}

const (
	discoverAfter   = 500 * time.Millisecond // without a reply to a request
	sentinelTimeout = time.Second            // for the present Sentinel
	choiceTimeout   = 2 * time.Second        // to choose another; go-redis also waits for the silent one
	hangTimeout     = 30 * time.Second       // beyond the limit of a try
)

// discoveryBackoff spares the Sentinels while the primary is only slow, or while they cannot name it.
var discoveryBackoff = task.Backoff{First: time.Second, Max: 5 * time.Second, Factor: 3}

func newDiscovery(ctx context.Context, dialTimeout time.Duration, ask func(context.Context) error) *discovery {
	d := &discovery{ask: ask, dialTimeout: dialTimeout, ctx: ctx}
	d.runs.PauseUntil = func(last *task.Attempt[time.Duration]) time.Time {
		pause, _ := last.Result()
		return last.Ended.Add(pause)
	}
	return d
}

// discoveryForClient returns nil if the Client uses no Sentinels, or hides its options.
func (c *Conn) discoveryForClient() *discovery {
	switch client := c.Client.(type) {
	case interface{ Options() *redis.Options }:
		if o := client.Options(); o.Addr == redisconn.FailoverAddr {
			return newDiscovery(c.closed, o.DialTimeout, func(ctx context.Context) error { return c.locate(ctx, o) })
		}
	case *redis.ClusterClient:
		if o := client.Options(); o.ClusterSlots != nil { // as from redis.NewFailoverClusterClient
			return newDiscovery(c.closed, o.DialTimeout, func(ctx context.Context) error {
				_, err := o.ClusterSlots(ctx)
				return err
			})
		}
	}
	return nil
}

// locate makes a Sentinel client with the options o ask for the primary, and close the connections to a former one.
// A program's own client does that only when it dials.
func (c *Conn) locate(ctx context.Context, o *redis.Options) error {
	if c.Locator != nil {
		return c.Locator.Locate(ctx)
	}
	conn, err := o.Dialer(ctx, o.Network, o.Addr)
	if err == nil {
		conn.Close()
	}
	return err
}

// watch begins to watch a request. Call done with its result. If the caller has given up before the
// reply, the discovery still takes place, since the next caller may be in the same hurry.
func (d *discovery) watch() (done func(error)) {
	if d == nil {
		return func(error) {}
	}
	timer := time.AfterFunc(discoverAfter, func() { d.start() })
	return func(err error) {
		if err == nil || redisconn.IsAnswer(err) {
			timer.Stop()
		}
	}
}

// start asks the Sentinels in the background, unless that is being done or has just been done. It returns a channel that
// is closed when no run is in progress.
func (d *discovery) start() <-chan struct{} { return d.runs.Try(d.run).Done() }

// run goes on until it succeeds: after a failure, go-redis may listen to no Sentinel, and would miss a planned failover.
func (d *discovery) run() (pause time.Duration, err error) {
	limit := choiceTimeout
	for failures := 0; d.ctx.Err() == nil; failures++ {
		err = d.tryOrAbandon(limit)
		if err == nil {
			return task.Jitter(discoveryBackoff.First), nil
		}
		pause = task.Jitter(discoveryBackoff.Pause(failures))
		if redisconn.Permanent(err) { // the requests report it themselves
			return pause, err
		}
		task.Sleep(d.ctx, pause)
		limit = max(choiceTimeout, d.dialTimeout) // the Sentinels may be distant
	}
	return 0, d.ctx.Err()
}

// tryOrAbandon asks once, but does not wait for a try that hangs. A program's own Dialer may ignore its
// context in a TLS handshake. A frozen primary would then prevent all later discoveries. The goroutine ends
// with its connection.
func (d *discovery) tryOrAbandon(limit time.Duration) error {
	hung, cancel := context.WithTimeout(context.Background(), limit+hangTimeout)
	defer cancel()
	_, err := task.Await(hung, func() (struct{}, error) {
		return struct{}{}, redisconn.AskSentinels(d.ctx, d.ask, sentinelTimeout, limit)
	})
	return err
}

var errSentinelDropped = errors.New("the connection to a Sentinel was closed")

// sentinelDropped reports whether err is the ErrClosed of a Sentinel that go-redis has left, and not that
// of c. A dial that was asking this Sentinel returns it if its time runs out at that moment.
func sentinelDropped(c redis.UniversalClient, err error) bool {
	client, ok := c.(*redis.Client)
	if !ok || !errors.Is(err, redis.ErrClosed) || client.Options().Addr != redisconn.FailoverAddr {
		return false
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel() // so nothing is sent; a closed client says ErrClosed all the same
	return errors.Is(client.Ping(ctx).Err(), context.Canceled)
}
