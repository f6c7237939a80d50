package redisconn

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/serverurl"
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
	hosts := hedgeOrder(u, addr)
	outcome := task.Race[T]{
		Entrants:  len(hosts),
		HeadStart: func(int) time.Duration { return hedgeAfter },
		Final:     func(host int, err error) bool { return host == 0 || IsAnswer(err) },
		Try: func(ctx context.Context, host int) (T, error) {
			own := newCmd(ctx, cmd.Args()...) // its reply may come after hedge has returned
			var err error
			if host == 0 {
				err = send(ctx, own)
			} else {
				err = sendTo(ctx, u, hosts[host], own)
			}
			return own.Val(), err
		},
	}.Run(ctx)
	cmd.SetVal(outcome.Value)
	return outcome.Err
}

// hedgeOrder returns first, followed by other hosts of u in random order.
func hedgeOrder(u *serverurl.URL, first string) []string {
	others := slices.DeleteFunc(slices.Clone(u.Hosts), func(host string) bool { return host == first })
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	return append([]string{first}, others[:min(len(others), maxHedges)]...)
}

// sendTo sends cmd to a host of u, through a client that is closed when ctx ends.
func sendTo(ctx context.Context, u *serverurl.URL, host string, cmd redis.Cmder) error {
	c, err := NewClient(u, host)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = c.Close() })
	return c.Process(ctx, cmd)
}
