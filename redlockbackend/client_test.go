package redlockbackend

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

// client returns a Client with the connections and the options of r.
func (r *testDriver) client(opts ...distlock.Option) *distlock.Client {
	r.t.Helper()
	var clients []redis.UniversalClient
	for _, n := range r.nodes {
		clients = append(clients, n.Client)
	}
	c, err := New(clients, &r.opt, opts...)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = c.Close() })
	return c
}

func TestWaitLongerThanTTL(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const lease = time.Second
	r := openNodes(t, 3)
	holder := request("n")
	holder.TTL = lease * 6 / 5
	var began time.Time
	eventually(t, "the holder has the lock", func() bool {
		began = time.Now()
		_, err := r.lock(holder).Acquire(t.Context())
		return err == nil
	})
	lk, err := r.client().Lock(t.Context(), "n", distlock.WithFixedLease(lease))
	if err != nil {
		t.Fatal(err)
	}
	// The winning attempt may have begun a little before the holder's keys expired.
	want := began.Add(holder.TTL + lease/2)
	if until := lk.ValidUntil(); until.Before(want) && time.Now().Before(want) {
		t.Errorf("after a wait of %v, the lock is valid for %v", time.Since(began), time.Until(until))
	}
}

func TestWaiterSendsFewRequests(t *testing.T) {
	t.Parallel()
	s := testbed.RedisNodes(t, 3)
	for rule, limit := range map[string]int32{"+subscribe": 10, "-subscribe": 20} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			login := redistest.SetUser(t, testbed.Addrs(s), testbed.Name(t), "~*", "&*", "+@all", rule)
			r := open(t, s, testbed.Addrs(s), nil, login)
			var requests atomic.Int32
			for i := range r.raw {
				r.occupy(i, "n")
			}
			r.nodes[0].Client.AddHook(scriptHook(func(_ int, send func() error) error {
				requests.Add(1)
				return send()
			}))
			redistest.WaiterSendsFewRequests(t, r.client(), &requests, limit, maxWait)
		})
	}
}

func TestLockLeavesDataUnderItsNameAlone(t *testing.T) {
	t.Parallel()
	r := openNodes(t, 2)
	redistest.LockLeavesDataAlone(t, r.client(), r.raw...)
}

func TestIdleClientsAreCollected(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r := openNodes(t, 3)
	nodes := []redis.UniversalClient{r.raw[0], r.raw[1], r.raw[2]}
	redistest.IdleClientsAreCollected(t, func(opts ...distlock.Option) (*distlock.Client, error) { return New(nodes, &r.opt, opts...) }, nodes...)
}

func TestMultiDBClientIsRefused(t *testing.T) {
	t.Parallel()
	redistest.MultiDBClientIsRefused(t, func(c redis.UniversalClient) (*distlock.Client, error) { return New([]redis.UniversalClient{c}, nil) })
}
