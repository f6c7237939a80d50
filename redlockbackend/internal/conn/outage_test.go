package conn

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/test/redistest"
)

// A machine is a client whose server takes a millisecond for a request.
type machine struct {
	*redis.Client
	testEnded     <-chan struct{}
	off           atomic.Bool // requests wait until it is on again
	losesPings    atomic.Bool // a PING that begins now is never answered
	idle          atomic.Uint32
	running, peak atomic.Int32 // requests, each of which would need a connection
}

func (m *machine) PoolStats() *redis.PoolStats { return &redis.PoolStats{IdleConns: m.idle.Load()} }

func (m *machine) serve(ctx context.Context, cmd redis.Cmder, _ func() error) error {
	m.peak.Store(max(m.peak.Load(), m.running.Add(1)))
	defer m.running.Add(-1)
	if cmd.Name() == "ping" && m.losesPings.Load() {
		<-m.testEnded
		return redis.ErrClosed
	}
	for task.Sleep(ctx, time.Millisecond) {
		if !m.off.Load() {
			if cmd, ok := cmd.(*redis.Cmd); ok {
				cmd.SetVal(int64(1))
			}
			return nil
		}
	}
	return ctx.Err()
}

// withNodeOff runs test on three nodes, of which the first has been off for a while. ask runs a round, and
// returns its number of answers.
func withNodeOff(t *testing.T, test func(t *testing.T, m *[3]machine, ask func() int)) {
	for _, wasChecked := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			var m [3]machine
			var clients []redis.UniversalClient
			for i := range m {
				m[i].Client = redis.NewClient(&redis.Options{Addr: neverDialed})
				defer m[i].Close()
				m[i].testEnded = t.Context().Done()
				m[i].AddHook(redistest.Hook{Command: m[i].serve})
				clients = append(clients, &m[i])
			}
			g := New(clients, Config{
				OnSuccess: func(*Node) {},
				Probe:     func(ctx context.Context, n *Node) (Server, error) { return Server{}, n.Client.Info(ctx).Err() },
			})
			defer g.Close(t.Context())
			defer g.Wait()
			ask := func() (answers int) {
				round := Ask(t.Context(), g, func(ctx context.Context, n *Node) (bool, error) {
					return true, n.Run(ctx, redisconn.Call{Script: onlyRunID})[0].Err
				})
				round.All = true
				for range round.Answers(t.Context()) {
					answers++
				}
				return answers
			}
			if wasChecked {
				ask()
			}
			m[0].off.Store(true)
			ask()
			time.Sleep(CheckTimeout)
			test(t, &m, ask)
		})
	}
}

func TestNodeThatIsOffGetsOneRequestAtATime(t *testing.T) {
	withNodeOff(t, func(t *testing.T, m *[3]machine, ask func() int) {
		answers := make(chan int, 20)
		for range cap(answers) {
			go func() { answers <- ask() }()
			time.Sleep(100 * time.Millisecond)
		}
		m[0].off.Store(false)
		for range cap(answers) {
			if n := <-answers; n != 3 {
				t.Errorf("%d answers, although the node has returned in time", n)
			}
		}
		if n := m[0].peak.Load(); n != 1 {
			t.Errorf("the node had %d requests at once", n)
		}
	})
}

func TestNeededNodeIsNotSuspended(t *testing.T) {
	withNodeOff(t, func(t *testing.T, m *[3]machine, ask func() int) {
		m[0].losesPings.Store(true)
		m[0].off.Store(false)
		m[1].off.Store(true)
		if n := ask(); n != 2 {
			t.Errorf("%d answers, although two nodes are on", n)
		}
	})
}

func TestNodeWithIdleConnectionsIsNotSuspended(t *testing.T) {
	withNodeOff(t, func(t *testing.T, m *[3]machine, ask func() int) {
		m[0].losesPings.Store(true)
		m[0].off.Store(false)
		m[0].idle.Store(1)
		if n := ask(); n != 3 {
			t.Errorf("%d answers, although all nodes are on", n)
		}
	})
}

// A client without a ReadTimeout waits for a reply as long as TCP does, whatever the context says.
func TestPingThatHangsIsReplaced(t *testing.T) {
	withNodeOff(t, func(t *testing.T, m *[3]machine, ask func() int) {
		m[0].losesPings.Store(true)
		ask()
		m[0].losesPings.Store(false)
		m[0].off.Store(false)
		time.Sleep(pingTimeout)
		if n := ask(); n != 3 {
			t.Errorf("%d answers, although all nodes are on", n)
		}
	})
}

// In a stall, each request that finds no idle connection opens one.
func TestStalledNodeGetsFewNewConnections(t *testing.T) {
	for idle, want := range map[uint32]int32{
		0: 3, // one a second, since the attempt to connect may be lost
		1: 8, // each call uses up an idle connection, which may be dead
	} {
		synctest.Test(t, func(t *testing.T) {
			m := machine{Client: redis.NewClient(&redis.Options{Addr: neverDialed})}
			defer m.Close()
			m.AddHook(redistest.Hook{Command: m.serve, Pipeline: func(ctx context.Context, cmds []redis.Cmder, _ func() error) error {
				return m.serve(ctx, cmds[0], nil)
			}})
			g := New([]redis.UniversalClient{&m}, Config{
				Probe: func(context.Context, *Node) (Server, error) { return Server{}, nil },
			})
			defer g.Close(t.Context())
			m.idle.Store(idle)
			m.off.Store(true)
			for range 8 {
				g.Begin()
				new(Voters).Send(g.Nodes[0], time.Now().Add(time.Minute), always(redisconn.Call{Script: onlyRunID}), func(redisconn.Reply) { g.End() })
				time.Sleep(300 * time.Millisecond)
			}
			if n := m.running.Load(); n != want {
				t.Errorf("%d idle connections: %d requests, want %d", idle, n, want)
			}
			m.off.Store(false)
			back := time.Now()
			g.Wait()
			if took := time.Since(back); took > SlowAnswer {
				t.Errorf("%d idle connections: the last reply came %v after the stall", idle, took)
			}
		})
	}
}

// go-redis repeats a refused dial for over a second, and stops that only after as many failures as its pool has places.
func TestRefusingNodeSoonFailsFast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := redis.NewClient(&redis.Options{Addr: neverDialed, PoolSize: 90, PipelinePoolSize: -1,
			Dialer: func(context.Context, string, string) (net.Conn, error) {
				return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
			},
		})
		defer time.Sleep(time.Minute) // for the goroutine with which go-redis keeps dialing
		defer c.Close()
		g := New([]redis.UniversalClient{c}, Config{Probe: func(context.Context, *Node) (Server, error) { return Server{}, nil }})
		defer g.Close(t.Context())
		for start := time.Now(); time.Since(start) < 8*time.Second; time.Sleep(20 * time.Millisecond) {
			sent := time.Now()
			g.Begin()
			new(Voters).Send(g.Nodes[0], sent.Add(g.MajorityTimeout()), always(redisconn.Call{Script: onlyRunID}), func(redisconn.Reply) {
				defer g.End()
				if at, took := sent.Sub(start), time.Since(sent); at > 7*time.Second && took > time.Second {
					t.Errorf("after %v, a call took %v to fail", at, took)
				}
			})
		}
		g.Wait()
	})
}
