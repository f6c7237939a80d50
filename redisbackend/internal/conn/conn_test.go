package conn

import (
	"context"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/test/expect"
)

func TestMain(m *testing.M) { testbed.Main(m) }

const maxWait = 30 * time.Second

func open(t *testing.T, client redis.UniversalClient) *Conn {
	c := New(client, Ack{})
	t.Cleanup(func() {
		c.Close()
		_ = client.Close()
	})
	return c
}

var echo = redisconn.NewScript("return ARGV[1]")

// send makes a call, and returns the number of its copies.
func send(ctx context.Context, c *Conn) (copies int, err error) {
	call := new(Call)
	call.Call = redisconn.Call{Script: echo, Keys: []string{"key"}, Args: []any{&call.Sends}}
	err = c.Send(ctx, call).Err
	return call.Sends.Count(), err
}

func wantCopies(ctx context.Context, t *testing.T, c *Conn, want int) {
	t.Helper()
	if copies, err := send(ctx, c); err != nil || copies != want {
		t.Errorf("%d copies and the error %v, want %d and none", copies, err, want)
	}
}

var eventually = expect.Within(maxWait, 5*time.Millisecond)

func TestPoolsShowNewConnections(t *testing.T) {
	t.Parallel()
	proxy := testbed.Redis(t).Proxy(t)
	c := open(t, redis.NewClient(&redis.Options{Addr: proxy.Addr()}))
	call := redisconn.Call{Script: echo, Args: []any{1}}
	for _, calls := range [][]redisconn.Call{{call}, {call, call}} { // pipelines have their own pool
		c.Run(t.Context(), calls...)
		before := PoolsOf(c.Client)
		if c.Run(t.Context(), calls...); PoolsOf(c.Client) != before {
			t.Errorf("%d calls on an open connection have changed the pools", len(calls))
		}
		proxy.Reset()
		if c.Run(t.Context(), calls...); PoolsOf(c.Client) == before {
			t.Errorf("%d calls on a new connection have not changed the pools", len(calls))
		}
	}
}
