package conn

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/redisconn"
)

func TestQuorum(t *testing.T) {
	for n := 1; n < 100; n++ {
		g := Group{Nodes: make([]*Node, n)}
		if q := g.Quorum(); 2*q <= n || 2*(q-1) > n {
			t.Errorf("%d is not the smallest majority of %d", q, n)
		}
	}
}

// neverDialed is an IP address, since redis.NewClient resolves host names.
const neverDialed = "127.0.0.1:0"

// echo is a hook in place of a server. It reports the size of each request, and answers each call with its key.
type echo chan int

func (echo) DialHook(next redis.DialHook) redis.DialHook { return next }

func (e echo) ProcessHook(redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error { return e.answer(ctx, []redis.Cmder{cmd}) }
}

func (e echo) ProcessPipelineHook(redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return e.answer
}

func (e echo) answer(_ context.Context, cmds []redis.Cmder) error {
	e <- len(cmds)
	for _, cmd := range cmds {
		cmd.(*redis.Cmd).SetVal(cmd.Args()[3])
	}
	return nil
}

// Calls that are made while a node is busy go to it in one pipeline, and each gets its own reply.
func TestBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, sizes := redis.NewClient(&redis.Options{Addr: neverDialed}), make(echo)
		defer c.Close()
		c.AddHook(sizes)
		g := New([]redis.UniversalClient{c}, Config{Probe: func(context.Context, *Node) (Server, error) { return Server{}, nil }})
		defer g.Close(t.Context())
		for i := range 41 {
			call := redisconn.Call{Script: redisconn.NewScript(""), Keys: []string{strconv.Itoa(i)}}
			g.Begin()
			new(Voters).Send(g.Nodes[0], time.Now().Add(time.Minute), always(call), func(r redisconn.Reply) {
				defer g.End()
				if r.Value != call.Keys[0] {
					t.Errorf("call %d got %+v", i, r)
				}
			})
			synctest.Wait()
		}
		if first, second := <-sizes, <-sizes; first != 1 || second != 40 {
			t.Errorf("requests of %d and %d calls, want 1 and 40", first, second)
		}
		g.Wait()
	})
}

func TestSilentNodeGetsFewPipelines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var n Node
		admit := func() (func(), bool) {
			ctx, cancel := context.WithCancel(t.Context())
			defer time.AfterFunc(time.Minute, cancel).Stop()
			return cancel, n.admit(ctx)
		}
		n.silent.Store(true)
		var running []func()
		for range 2 * maxTrials {
			if done, ok := admit(); ok {
				running = append(running, done)
			}
		}
		if len(running) != maxTrials {
			t.Fatalf("%d pipelines were sent, want %d", len(running), maxTrials)
		}
		running[0]()
		synctest.Wait()
		if _, ok := admit(); !ok {
			t.Error("no pipeline has replaced the one that has failed")
		}
		time.AfterFunc(time.Second, func() { n.silent.Store(false) })
		if _, ok := admit(); !ok {
			t.Error("a pipeline went on waiting after the node had answered")
		}
	})
}

// The last node has been fast so far, but now answers after the timeout for a minority.
func TestPatienceIsForNodesThatMayAnswer(t *testing.T) {
	for down, want := range map[bool]int{false: 3, true: 2} {
		synctest.Test(t, func(t *testing.T) {
			g := New(make([]redis.UniversalClient, 3), Config{OnSuccess: func(*Node) {}})
			defer g.Close(t.Context())
			g.Nodes[2].down.Store(down)
			round := NewRound(g, func(n *Node, _ time.Time, done func(bool, error)) {
				time.AfterFunc(time.Duration(n.Index)*SlowAnswer*3/2, func() { done(true, nil) })
			})
			round.Undecided, round.Patience = func() bool { return true }, time.Second
			answers := 0
			for range round.Answers(t.Context()) {
				answers++
			}
			if answers != want {
				t.Errorf("%d answers, want %d; the last node is down: %v", answers, want, down)
			}
		})
	}
}

func always(c redisconn.Call) func(*Node) redisconn.Call {
	return func(*Node) redisconn.Call { return c }
}
