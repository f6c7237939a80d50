package redisbackend

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
)

// A busy machine only lowers the number of requests.
func TestWaiterSendsFewRequests(t *testing.T) {
	t.Parallel()
	addr := testbed.Redis(t).Addr()
	// Without notifications, the first waiter begins with short pauses.
	for rule, limit := range map[string]int32{"+subscribe": 10, "-subscribe": 40} {
		t.Run(rule, func(t *testing.T) {
			t.Parallel()
			n := open(t, addr, nil)
			n.acquire(request("n"))
			o := &redis.Options{Addr: addr}
			newUser(t, addr, testbed.Name(t), "~*", "&*", "+@all", rule)(o)
			c := redis.NewClient(o)
			var polls atomic.Int32
			c.AddHook(hook(func(cmd redis.Cmder) {
				if cmd.Name() == "evalsha" && cmd.Args()[1] == acquireScript.Hash() {
					polls.Add(1)
				}
			}))
			waiter := newClient(t, c, &n.opt)
			eventually(t, "the waiter has polled", func() bool {
				if _, err := waiter.Lock(t.Context(), "n", distlock.WithWait(time.Second)); !errors.Is(err, context.DeadlineExceeded) {
					t.Fatalf("Lock: %v, want DeadlineExceeded", err)
				}
				return polls.Load() > 0
			})
			if got := polls.Load(); got > limit {
				t.Errorf("%d polls in a second, want at most %d", got, limit)
			}
		})
	}
}

// Neither a release nor a waiter that gives up makes the other waiters poll.
func TestReleaseNotifiesOneWaiter(t *testing.T) {
	t.Parallel()
	n := open(t, testbed.Redis(t).Addr(), nil)
	inbox := n.raw.Subscribe(t.Context(), n.inbox("n"))
	defer inbox.Close()
	if _, err := inbox.Receive(t.Context()); err != nil {
		t.Fatal(err)
	}
	holder := n.acquire(request("n"))
	var waiters []*lock
	for range 100 {
		waiters = append(waiters, n.join(request("n"), fresh))
	}
	n.release(waiters[50])
	n.release(holder)
	n.raw.Publish(t.Context(), n.inbox("n"), "end")
	for _, want := range []string{fmt.Sprintf("%s.1 %d n", waiters[0].Owner, n.value("n").Number), "end"} {
		if got, err := inbox.ReceiveMessage(t.Context()); err != nil || got.Payload != want {
			t.Fatalf("message %v (%v), want %q", got, err, want)
		}
	}
}
