package redisconn

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/internal/test/expect"
)

// nameQueries counts the queries that would have gone to a name server. No test of this package needs one.
var nameQueries atomic.Int32

func init() {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		nameQueries.Add(1)
		return nil, errors.New("there is no name server")
	}}
	serverurl.Register(serverurl.Scheme{Name: "maintained", Port: "1", Params: ServerParams})
}

// Open must not wait, and a name server may be silent.
func TestNewClientsAskNoNameServer(t *testing.T) {
	const addr = "redis.test:1"
	u, err := serverurl.Parse("maintained://" + addr)
	expect.NoError(t, err)
	wantNoQuery := func(kind string, c *redis.Client) {
		t.Helper()
		if expect.NoError(t, c.Close()); nameQueries.Swap(0) > 0 {
			t.Errorf("the client for %s has asked a name server", kind)
		}
	}
	single, err := NewClient(u, addr)
	expect.NoError(t, err)
	wantNoQuery("one server", single)

	o, err := OptionsBehindSentinels(u, addr, false)
	expect.NoError(t, err)
	wantNoQuery("a server behind Sentinels", redis.NewClient(o))

	cluster, err := NewClusterClient(u)
	expect.NoError(t, err)
	defer cluster.Close()
	var node *redis.Client
	cluster.OnNewNode(func(c *redis.Client) {
		node = c
		wantNoQuery("a node of a Cluster", c)
	})
	if err := cluster.Ping(t.Context()).Err(); node == nil {
		t.Errorf("the Cluster has no node: %v", err)
	}
}

// A client that asks for no new address must move all the same, and each caller must get its own reply.
func TestMaintenanceHandoff(t *testing.T) {
	t.Parallel()
	var moves atomic.Int32
	u, err := serverurl.Parse("maintained://" + maintain(t, testbed.Redis(t).Addr(), &moves) + "?pool_fifo=true") // so all stay in use
	expect.NoError(t, err)
	c, err := NewClient(u, u.Hosts[0])
	expect.NoError(t, err)
	defer c.Close()

	echo := NewScript("return ARGV[1]")
	ctx, cancel := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	defer callers.Wait()
	defer cancel()
	for range 4 {
		callers.Go(func() {
			for ctx.Err() == nil {
				text := rand.Text()
				if r := echo.Run(t.Context(), c, nil, text); r.Err != nil || r.Value != text {
					t.Errorf("the reply to %s is %v", text, r)
					return
				}
			}
		})
	}
	expect.Within(time.Minute, time.Millisecond)(t, "all connections have moved", func() bool { return moves.Load() == handoffs })
}

const handoffs = 50

// maintain returns the address of a proxy that acts like Redis Cloud during maintenance. It tells connections
// to move to the same address, and counts those that leave. Each move begins when the previous one has ended: go-redis
// can forget a notification that arrives on a new connection before it has closed the old one.
func maintain(t *testing.T, target string, moves *atomic.Int32) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	expect.NoError(t, err)
	var relays sync.WaitGroup
	t.Cleanup(func() {
		l.Close()
		relays.Wait()
	})
	var notifications atomic.Int32
	relay := func(client net.Conn) {
		defer client.Close()
		context.AfterFunc(t.Context(), func() { client.Close() }) // go-redis may leave one open that was moving at its Close
		server, err := net.Dial("tcp", target)
		if err != nil {
			return
		}
		defer server.Close()
		relays.Go(func() { _, _ = io.Copy(client, server) })
		listens, told := false, false
		for buf := make([]byte, 4096); err == nil; {
			var n int
			n, err = client.Read(buf) // a whole request, since each is small and waits for its reply
			request := buf[:n]
			if bytes.Contains(request, []byte("moving-endpoint-type\r\n$4\r\nnone")) {
				listens = true
				_, err = io.WriteString(client, "+OK\r\n")
				continue
			}
			if listens && !told && bytes.Contains(request, []byte("evalsha")) {
				if n := moves.Load(); n < handoffs && notifications.CompareAndSwap(n, n+1) {
					told = true
					fmt.Fprintf(client, ">4\r\n+MOVING\r\n:%d\r\n:0\r\n_\r\n", n+1)
				}
			}
			_, _ = server.Write(request) // after a failure, the request gets no reply
		}
		if told {
			moves.Add(1)
		}
	}
	relays.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			relays.Go(func() { relay(client) })
		}
	})
	return l.Addr().String()
}
