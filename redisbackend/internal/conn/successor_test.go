package conn

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
)

// The dialer stands for a balancer that uses its servers in turn.
func TestPrimaryThatRefusesWrites(t *testing.T) {
	t.Parallel()
	old := testbed.Redis(t, testbed.Own()).Addr()
	next := testbed.Redis(t).Addr()
	expect.NoError(t, open(t, redis.NewClient(&redis.Options{Addr: old})).Client.ConfigSet(t.Context(), "min-replicas-to-write", "1").Err())
	write := redisconn.Call{Script: leadScript, Keys: []string{"key"}}

	for name, test := range map[string]struct {
		servers []string
		calls   []redisconn.Call
		found   bool
		dials   int32
	}{
		"replaced":           {[]string{next}, []redisconn.Call{write}, true, 1},
		"still in turn":      {[]string{old, next}, []redisconn.Call{write}, true, 2},
		"pool for pipelines": {[]string{old, next}, []redisconn.Call{write, write}, true, 4},
		"not replaced":       {[]string{old}, []redisconn.Call{write}, false, 2},
	} {
		t.Run(name, func(t *testing.T) {
			var balanced atomic.Bool
			var dials atomic.Int32
			client := redis.NewClient(&redis.Options{Addr: old, MaxRetries: -1, Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
				if balanced.Load() {
					addr = test.servers[int(dials.Add(1)-1)%len(test.servers)]
				}
				return new(net.Dialer).DialContext(ctx, network, addr)
			}})
			c := open(t, client)
			c.successor.backoff = task.Backoff{First: time.Hour, Max: time.Hour} // one look must do
			redistest.FillPool(t, client, 5)
			redisconn.RunAll(t.Context(), client, test.calls, nil)
			balanced.Store(true)

			var err error
			for range 20 {
				err = c.RunConfirmed(t.Context(), test.calls...)[0].Err
				c.successor.awaitFirstLook(t)
			}
			if test.found && err != nil || !test.found && !redisconn.WritesStopped(err) {
				t.Errorf("the last call has the error %v", err)
			}
			if got := dials.Load(); got != test.dials {
				t.Errorf("%d new connections, want %d", got, test.dials)
			}
			if reset := c.successor.streak.Load() == 0; reset != test.found {
				t.Errorf("the backoff is reset: %t", reset)
			}
		})
	}
}

// A merged script succeeds although the server has refused each of its calls.
func TestRefusedBatchKeepsBackoff(t *testing.T) {
	t.Parallel()
	c := open(t, redis.NewClient(&redis.Options{Addr: testbed.Redis(t, testbed.Own()).Addr(), MaxRetries: -1}))
	c.SetTopology(Topology{Single: true})
	c.successor.backoff = task.Backoff{First: time.Hour, Max: time.Hour}
	expect.NoError(t, c.Client.ConfigSet(t.Context(), "min-replicas-to-write", "1").Err())
	script := redisconn.Mergeable("local function remove(keys) return redis.call('DEL', keys[1]) end\n", "remove")
	write := redisconn.Call{Script: script, Keys: []string{"key"}, Mergeable: true}
	for range 2 {
		calls := []*Call{{Call: write, Confirm: true}, {Call: write, Confirm: true}}
		if err := c.SendBatch(t.Context(), calls)[0].Err; !redisconn.WritesStopped(err) {
			t.Fatalf("the call has the error %v", err)
		}
		c.successor.awaitFirstLook(t)
	}
	if c.successor.streak.Load() == 0 {
		t.Error("the backoff is reset")
	}
}

// wait returns when no look is running.

func (s *search) awaitFirstLook(t *testing.T) {
	t.Helper()
	eventually(t, "a look has ended", func() bool { return s.looks.Last() != nil })
}
