//go:build deployments

package deployments

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
)

// Readers that wait behind an idle writer cost little, and none costs more because the others are there.
func TestEtcdWaitingReaders(t *testing.T) {
	const few, many, maxRate, maxRatio = 100, 1_000, 500_000, 12
	rates := map[int]float64{}
	for _, n := range []int{few, many} {
		t.Run(fmt.Sprint(n), func(t *testing.T) { rates[n] = measureReaders(t, n) })
	}
	if rates[many] > maxRate {
		t.Errorf("%d readers cost %.0f bytes/s, want at most %d", many, rates[many], maxRate)
	}
	if ratio := rates[many] / rates[few]; rates[few] > 0 && ratio > maxRatio {
		t.Errorf("%d readers cost %.1f times as much as %d, want at most %d times", many, ratio, few, maxRatio)
	}
}

// measureReaders returns the bytes per second that n waiting readers cost, with 25 on each Client.
func measureReaders(t *testing.T, n int) float64 {
	q := etcdQueue(t)
	writer, err := q.observer.Lock(t.Context(), q.name)
	must(t, err)
	for range n / 25 {
		c := q.client()
		for range 25 {
			q.join(c, distlock.Shared())
		}
		q.awaitWaiters(q.joined)
	}
	rate := q.idleRate(n / 25)

	q.reset()
	must(t, writer.Unlock())
	for range n {
		q.nextHolder()
	}
	t.Logf("the writer leaves: %s for each reader", q.per(n))
	return rate
}

func TestEtcdWaitingForSemaphore(t *testing.T)      { testSemaphore(t, etcdQueue) }
func TestZooKeeperWaitingForSemaphore(t *testing.T) { testSemaphore(t, zooKeeperQueue) }

// A release of a semaphore wakes a few waiters, however many there are.
func testSemaphore(t *testing.T, newQueue func(*testing.T) *meteredQueue) {
	dice := expect.NewDice(t)
	const clients, grants, maxEvents = 100, 200, 10
	for _, limit := range []int{5, 50} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			q, waiters := newQueue(t), clients-limit
			var holders []queueHolder
			for i := range clients {
				q.join(q.client(), distlock.WithLimit(limit))
				if i < limit {
					holders = append(holders, q.nextHolder())
				}
			}
			q.awaitWaiters(waiters)
			q.idleRate(waiters)

			// A random holder leaves and joins the queue again, 40 times a second at most.
			pace := time.NewTicker(25 * time.Millisecond)
			defer pace.Stop()
			for i := -clients; i < grants; i++ {
				if i == 0 { // each Client has waited before
					q.reset()
				}
				<-pace.C
				h := &holders[dice.IntN(limit)]
				must(t, h.lock.Unlock())
				q.join(h.client, distlock.WithLimit(limit))
				*h = q.nextHolder()
				q.awaitWaiters(waiters)
			}
			t.Logf("a grant: %s", q.per(grants))
			if events := q.events.Load() / grants; events > maxEvents {
				t.Errorf("a grant causes %d watch events, want at most %d", events, maxEvents)
			}
		})
	}
}

// A meteredQueue is one lock on a server with default settings. It counts the traffic of its contenders.
type meteredQueue struct {
	meter
	t        *testing.T
	name     string
	client   func() *distlock.Client // opens another
	observer *distlock.Client        // its traffic does not count
	joined   int
	calls    sync.WaitGroup
	granted  chan queueHolder
}

type queueHolder struct {
	client *distlock.Client
	lock   *distlock.Lock
	err    error
}

func etcdQueue(t *testing.T) *meteredQueue {
	return newMeteredQueue(t, testbed.Etcd(t, 1, testbed.Own()), (*meter).etcd)
}

func zooKeeperQueue(t *testing.T) *meteredQueue {
	oneHost := testbed.ZooKeeperConfig("maxClientCnxns=0") // all clients have the same address
	return newMeteredQueue(t, testbed.ZooKeeper(t, 1, testbed.Own(), testbed.ZooKeeperSample(), oneHost), (*meter).zooKeeper)
}

func newMeteredQueue(t *testing.T, server *testbed.Cluster, open func(*meter, *testing.T, []string) *distlock.Client) *meteredQueue {
	q := &meteredQueue{t: t, name: "catalog", observer: open(new(meter), t, server.Addrs()), granted: make(chan queueHolder)}
	q.client = func() *distlock.Client { return open(&q.meter, t, server.Addrs()) }
	t.Cleanup(q.calls.Wait)
	return q
}

// join calls Lock in the background. nextHolder returns the result.
func (q *meteredQueue) join(c *distlock.Client, how distlock.LockOption) {
	q.joined++
	q.calls.Go(func() {
		lock, err := c.Lock(q.t.Context(), q.name, how)
		select {
		case q.granted <- queueHolder{c, lock, err}:
		case <-q.t.Context().Done():
		}
	})
}

func (q *meteredQueue) nextHolder() (h queueHolder) {
	q.t.Helper()
	select {
	case h = <-q.granted:
		must(q.t, h.err)
	case <-time.After(patience):
		q.t.Fatalf("no waiter has got the lock within %v", patience)
	}
	return h
}

func (q *meteredQueue) awaitWaiters(n int) {
	q.t.Helper()
	eventually(q.t, fmt.Sprint(n, " waiters are in the queue"), func() bool {
		info, err := q.observer.Inspect(q.t.Context(), q.name)
		return err == nil && info.Waiters == n
	})
}

// idleRate returns the bytes per second while nothing happens. Each waiting Client should send at least a request a
// second. If a busy machine makes them slower, the result is the rate that they would have on an idle one.
func (q *meteredQueue) idleRate(clients int) float64 {
	measure := func(seconds int) {
		began := time.Now()
		q.reset()
		for round := 1; round <= seconds; round++ {
			eventually(q.t, "the waiters check their places", func() bool {
				return q.requests.Load() >= int64(round*clients) && time.Since(began) >= time.Duration(round)*time.Second
			})
		}
	}
	const seconds = 10
	measure(3) // the last waiters start their watches
	measure(seconds)
	rate := float64(q.bytes.Load()) / seconds
	q.t.Logf("%d Clients with idle waiters: %.0f requests/s, %.0f bytes/s", clients, float64(q.requests.Load())/seconds, rate)
	return rate
}
