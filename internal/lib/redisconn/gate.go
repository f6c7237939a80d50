package redisconn

import (
	"cmp"
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/core/task"
	"example.com/distlock/internal/lib/serverurl"
)

const (
	slowHandshake = 250 * time.Millisecond
	quickReply    = time.Second
	maxClosed     = 15 * time.Second
)

// A gate keeps a fleet from burying a slow server in TLS handshakes, which cost it far more than requests. go-redis dials
// for each request that finds no idle connection. So a slow handshake closes the gate, and requests then wait for an
// idle connection instead. A quick reply or a new primary opens it again.
type gate struct {
	address atomic.Value          // of the server; behind Sentinels, each dial on NoNetwork updates it
	locate  func(context.Context) // makes such a dial; nil without Sentinels

	closedAt atomic.Pointer[time.Time] // nil while it is open
	alive    atomic.Bool               // the server has answered since the gate was last open
	busy     atomic.Int32              // requests and handshakes; each may leave an idle connection
}

func (g *gate) closed() bool {
	at := g.closedAt.Load()
	return at != nil && time.Since(*at) < maxClosed
}

// hook lets the requests of c wait at the gate, but not those of a login, which has its connection. For urgent, see
// serverurl.URL.
func (g *gate) hook(c *redis.Client, urgent func() bool) hook {
	return func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		if cmd.Name() != "evalsha" && cmd.Name() != "info" {
			return next(ctx, cmd)
		}
		for g.closed() && g.busy.Load() > 0 && c.PoolStats().IdleConns == 0 {
			if urgent != nil && urgent() && !g.alive.Load() { // the connections and handshakes may all be dead
				break
			}
			if !task.Sleep(ctx, task.About(slowHandshake/5)) {
				return ctx.Err()
			}
		}
		g.busy.Add(1)
		defer g.busy.Add(-1)
		began := time.Now()
		err := next(ctx, cmd)
		if err == nil || IsAnswer(err) {
			if g.alive.Store(true); time.Since(began) < quickReply {
				g.closedAt.Store(nil)
			}
		}
		return err
	}
}

// handshake is u.Secure. With the server of g, it may outlast the deadline of the dial: go-redis would repeat it, and
// the server would pay for both.
func (g *gate) handshake(dial context.Context, u *serverurl.URL, tcp net.Conn, address string) (net.Conn, error) {
	if u.TLS == nil || address != g.address.Load() {
		return u.Secure(dial, tcp, address)
	}
	g.busy.Add(1)
	defer time.AfterFunc(slowHandshake, func() { g.busy.Add(-1) }) // after the pause before go-redis's next try
	slow := time.AfterFunc(slowHandshake, func() {
		g.alive.Store(g.alive.Load() && g.closed())
		g.closedAt.Store(new(time.Now()))
	})
	defer slow.Stop()

	end, _ := dial.Deadline()
	ctx, cancel := context.WithDeadline(context.WithoutCancel(dial), end.Add(handshakeGrace))
	defer cancel()
	context.AfterFunc(dial, func() {
		if TimedOut(dial.Err()) && g.locate != nil {
			g.locate(ctx)
		}
		if !TimedOut(dial.Err()) || address != g.address.Load() {
			cancel()
		}
	})
	conn, err := u.Secure(ctx, tcp, address)
	if err != nil {
		return nil, cmp.Or(dial.Err(), err)
	}
	g.alive.Store(true)
	return conn, nil
}
