package conn

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/batch"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/redisconn"
)

// A Node is one of the servers.
type Node struct {
	Index  int    // in Group.Nodes
	Name   string // "node 2 (127.0.0.1:6379)"
	Addr   string // the same as Name if Client does not tell it
	Client redis.UniversalClient
	Dials  *redisconn.Dials // of Client, if they are known; set it before the first request

	group      *Group
	calls      *batch.Batcher[func(*Node) redisconn.Call, signedReply]
	merger     redisconn.Merger
	subscriber *redisconn.Subscriber[redisconn.Handler]
	silent     atomic.Bool  // see Silent
	slow       atomic.Bool  // it has answered its latest pipeline, but late
	down       atomic.Bool  // its latest pipeline has ended without an answer
	trials     atomic.Int32 // calls of RunBulk in flight that were sent while it was silent
	dialing    atomic.Int32 // batches in flight that have found no idle connection
	refuses    atomic.Bool  // its latest batch has failed without an answer or a timeout
	warned     atomic.Bool  // Config.Warn was called for it

	unansweredSince atomic.Pointer[time.Time] // the first send after its latest answer; nil if there was none
	pings           task.Shared[struct{}]     // while it is suspended
	turn            chan struct{}             // full during a request that has waited for its return

	server    atomic.Pointer[Server] // nil until Check has succeeded
	checks    task.Shared[struct{}]
	abandoned context.Context // ends if Close does not wait for the node; then Check never succeeds
	abandon   context.CancelFunc
}

func newNode(g *Group, i int, c redis.UniversalClient) *Node {
	name := fmt.Sprintf("node %d", i+1)
	n := &Node{Index: i, Name: name, Addr: name, Client: c, group: g, turn: make(chan struct{}, 1)}
	n.checks.Stale = staleCheck
	n.pings.Stale = pingTimeout // the user's client may ignore contexts, and have no ReadTimeout
	n.subscriber = n.newSubscriber()
	n.abandoned, n.abandon = context.WithCancel(context.Background())
	if o, ok := c.(interface{ Options() *redis.Options }); ok {
		n.Addr = o.Options().Addr
		n.Name += " (" + n.Addr + ")"
	}
	// With one request in flight, a node that lags behind the majority catches up in one round trip. A
	// call waits behind it for at most Slow, unless connections are scarce or many calls wait.
	n.calls = batch.New(1, 256, n.sendBatch)
	n.calls.Slow = min(n.calls.Slow, g.MinorityTimeout(0)/10) // the wait to be sent is part of the timeout
	n.calls.Pooled = true
	n.calls.Dialing = func(calls int) bool { return n.dialing.Load() > 0 && redisconn.MustDial(c, calls) }
	return n
}

// Silent reports whether the node has failed to answer its previous request in time.
func (n *Node) Silent() bool { return n.silent.Load() }

func (n *Node) sendBatch(ctx context.Context, calls []func(*Node) redisconn.Call) (replies []signedReply) {
	// A refused dial costs the node nothing, and go-redis needs many of them before it fails fast.
	if !n.refuses.Load() && redisconn.MustDial(n.Client, len(calls)) {
		n.dialing.Add(1)
		defer n.dialing.Add(-1)
	}
	err := n.whenReady(ctx, false, func() error {
		built := make([]redisconn.Call, len(calls))
		for i, call := range calls {
			built[i] = call(n)
		}
		replies = n.runSigned(ctx, built)
		return nil
	})
	if err != nil {
		replies = slices.Repeat([]signedReply{{Err: err}}, len(calls))
	}
	err = replies[len(replies)-1].Err
	n.silent.Store(!answered(err))
	n.refuses.Store(!answered(err) && !TimedOut(err))
	return replies
}

// Run makes calls in one pipeline, and waits for the replies. It does not wait for Check, so Probe can use it.
func (n *Node) Run(ctx context.Context, calls ...redisconn.Call) []redisconn.Reply {
	replies, _ := n.run(ctx, calls, nil)
	return replies
}

func (n *Node) run(ctx context.Context, calls []redisconn.Call, then func(redis.Pipeliner) *redis.Cmd) (replies, extra []redisconn.Reply) {
	sent := n.recordSend()
	replies, extra = redisconn.RunAll(redisconn.Linger(ctx, n.Client), n.Client, calls, then)
	n.recordSpeed(sent, replies[0].Err)
	return replies, extra
}

// Each pipeline to a silent node costs a new connection. Many of them would take the CPU just when the
// program must react to the outage. So only a few try the node, and the others wait for their success.
const (
	maxTrials  = 8
	trialPause = 200 * time.Millisecond
)

// RunBulk is Voters.Run for background work that can come in masses. It asks for the calls when the node can take
// them. It returns an error only if the node has answered none. ctx must end after the call, as that of Ask does.
func (n *Node) RunBulk(ctx context.Context, voters *Voters, calls func() []redisconn.Call) ([]redisconn.Reply, error) {
	if !n.admit(ctx) {
		return nil, errNoAnswer
	}
	replies := voters.Run(ctx, n, calls()...)
	if !slices.ContainsFunc(replies, func(r redisconn.Reply) bool { return answered(r.Err) }) {
		return nil, replies[0].Err
	}
	return replies, nil
}

// admit returns false if ctx ends before n can take a pipeline. A trial ends with ctx, even if its pipeline lingers.
func (n *Node) admit(ctx context.Context) bool {
	if n.Silent() {
		if n.trials.Add(1) <= maxTrials {
			context.AfterFunc(ctx, func() { n.trials.Add(-1) })
			return true
		}
		n.trials.Add(-1)
	}
	for n.Silent() {
		if !task.Sleep(ctx, trialPause) {
			return false
		}
	}
	return true
}

func (n *Node) recordSpeed(sent time.Time, err error) {
	n.slow.Store(answered(err) && time.Since(sent) > SlowAnswer)
	n.down.Store(!answered(err))
	if answered(err) {
		n.unansweredSince.Store(nil) // ends an outage
	}
}

// answered reports whether the result of a request shows that the server has answered.
func answered(err error) bool {
	return err == nil || redisconn.IsAnswer(err) || task.IsPermanent(err) || errors.Is(err, ErrSameServer)
}

var errNoAnswer = errors.New("no answer in time")

// TimedOut reports whether err says that this package or go-redis has stopped waiting for a node.
func TimedOut(err error) bool {
	return redisconn.TimedOut(err) || errors.Is(err, errNoAnswer) || errors.Is(err, redis.ErrPoolTimeout)
}
