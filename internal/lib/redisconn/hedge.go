package redisconn

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/serverurl"
)

// go-redis asks the nodes of a Cluster for the slots one at a time, in random order, and all its lookups wait for that
// one. A machine that is switched off or frozen holds it up for longer than a call may take, even long after the
// failover. So while a node has not answered, the same question also goes to other hosts of the URL.
const (
	hedgeAfter = 200 * time.Millisecond // before each further host
	maxHedges  = 9
)

// A hedger does that for the Cluster of a URL, until a host has named the slots. From then on, go-redis prefers the nodes
// that are up, and a host of the URL may long belong to another Cluster.
type hedger struct {
	u    *serverurl.URL
	done atomic.Bool
}

// hook is for the node at addr.
func (h *hedger) hook(addr string) hook {
	return func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) (err error) {
		if h.done.Load() {
			return next(ctx, cmd)
		}
		switch cmd := cmd.(type) {
		case *redis.ClusterShardsCmd:
			err = hedge(ctx, h.u, addr, cmd, redis.NewClusterShardsCmd, next)
		case *redis.ClusterSlotsCmd: // follows if a server refuses the other
			err = hedge(ctx, h.u, addr, cmd, redis.NewClusterSlotsCmd, next)
		default:
			return next(ctx, cmd)
		}
		if err == nil {
			h.done.Store(true)
		}
		return err
	}
}

// A lookupCmd is a command whose reply is a T.
type lookupCmd[T any] interface {
	redis.Cmder
	Val() T
	SetVal(T)
}

// hedge gives cmd the first reply of any host, unless the node at addr has failed before. send asks that node.
func hedge[T any, C lookupCmd[T]](ctx context.Context, u *serverurl.URL, addr string, cmd C, newCmd func(context.Context, ...any) C, send redis.ProcessHook) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		value T
		err   error
	}
	results := make(chan result, 1+maxHedges)
	ask := func(send redis.ProcessHook, counts func(error) bool) {
		own := newCmd(ctx, cmd.Args()...) // its reply may come after hedge has returned
		if err := send(ctx, own); counts(err) {
			results <- result{own.Val(), err}
		}
	}
	go ask(send, func(error) bool { return true })

	others := slices.DeleteFunc(slices.Clone(u.Hosts), func(host string) bool { return host == addr })
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	others = others[:min(len(others), maxHedges)]
	for {
		var overdue <-chan time.Time
		if len(others) > 0 {
			overdue = time.After(hedgeAfter)
		}
		select {
		case r := <-results:
			cmd.SetVal(r.value)
			return r.err
		case <-ctx.Done():
			return ctx.Err()
		case <-overdue:
			if c, err := NewClient(u, others[0]); err == nil { // u has made a client before
				context.AfterFunc(ctx, func() { _ = c.Close() })
				go ask(c.Process, func(err error) bool { return err == nil || IsAnswer(err) })
			}
			others = others[1:]
		}
	}
}
