//go:build deployments

package deployments

import (
	"context"
	"fmt"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/serverurl"
)

// A Client makes 200 calls a second while its network drops everything for a minute, so that even connecting hangs.
// It must not pile up connections, and must recover within three seconds.
func TestLongOutage(t *testing.T) {
	skipWithRaceDetector(t)
	for name, start := range map[string]func(*testing.T) (url string){
		"redis": func(t *testing.T) string {
			s := testbed.Redis(t, testbed.Own(), testbed.RedisTLS(), testbed.RedisPassword(appUser.password))
			return address{scheme: "redis", hosts: []string{s.Addr()}}.url(t, user{"default", appUser.password}, s)
		},
		"redlock":   func(t *testing.T) string { return secureRedlock(t).url(t) },
		"zookeeper": func(t *testing.T) string { return zooKeeper(zooKeeperSetup{secure: true})(t).url(t) },
		"etcd":      func(t *testing.T) string { return etcdSetup{login: byPassword}.start(t).url(t) },
	} {
		t.Run(name, func(t *testing.T) {
			url := start(t)
			var both sync.WaitGroup
			both.Go(func() { t.Run("before-the-first-call", func(t *testing.T) { testLongOutage(t, url, 0) }) })
			both.Go(func() { t.Run("later", func(t *testing.T) { testLongOutage(t, url, 2*time.Second) }) })
			both.Wait()
		})
	}
}

// testLongOutage begins the outage after the time calm.
func testLongOutage(t *testing.T, url string, calm time.Duration) {
	const rate, roundTrip, outage = 200, 20 * time.Millisecond, time.Minute
	const recovered, observed = 3 * time.Second, 4 * time.Second
	network := &countingDialer{Proxy: faultproxy.NewDialer(), open: map[string]int{}}
	t.Cleanup(func() { must(t, network.Close()) })
	network.Delay(roundTrip / 2)
	c := openAdjusted(t, url, func(u *serverurl.URL) { u.Dial = network.dial })

	if calm == 0 {
		network.Cut() // a timer could fire after the first call
	} else {
		time.AfterFunc(calm, network.Cut)
	}
	time.AfterFunc(calm+outage, network.Uncut)
	from := time.Now().Add(calm + outage + recovered)
	ctx, cancel := context.WithDeadline(t.Context(), from.Add(observed))
	defer cancel()
	var names, succeeded, failed atomic.Int64
	var lastFailure atomic.Value
	stream(ctx, rate, func() {
		counts := time.Now().After(from)
		switch err := takeBriefly(t, c, fmt.Sprint(t.Name(), names.Add(1))); {
		case !counts:
		case err == nil:
			succeeded.Add(1)
		default:
			failed.Add(1)
			lastFailure.Store(err.Error())
		}
	})

	calls, most := succeeded.Load()+failed.Load(), network.mostOpen()
	t.Logf("%d of %d calls have failed after the recovery; at most %d connections to a server", failed.Load(), calls, most)
	if succeeded.Load() <= 99*failed.Load() {
		t.Errorf("want 99 %% of the calls to succeed from %v after the outage; the last error: %v", recovered, lastFailure.Load())
	}
	if limit := 30 + 10*runtime.GOMAXPROCS(0); most > limit { // the pools of go-redis grow with the cores
		t.Errorf("want at most %d connections", limit)
	}
}

// stream starts rate calls a second until ctx ends, whether or not earlier ones are done. Then it waits for them.
func stream(ctx context.Context, rate int, call func()) {
	var calls sync.WaitGroup
	defer calls.Wait()
	for next := time.Now(); task.Sleep(ctx, time.Until(next)); next = next.Add(time.Second / time.Duration(rate)) {
		calls.Go(call)
	}
}

// takeBriefly takes and releases a lock, as a request to a service would.
func takeBriefly(t *testing.T, c *distlock.Client, name string) error {
	return distlock.Do(t.Context(), c, name, doNothing, distlock.WithWait(time.Second))
}

// A countingDialer knows how many connections a Client has to each server. Those that it is opening count too.
type countingDialer struct {
	*faultproxy.Proxy

	mu   sync.Mutex
	open map[string]int
	most int
}

func (d *countingDialer) add(addr string, n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.open[addr] += n
	d.most = max(d.most, d.open[addr])
}

func (d *countingDialer) mostOpen() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.most
}

func (d *countingDialer) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	d.add(addr, 1)
	closed := sync.OnceFunc(func() { d.add(addr, -1) })
	c, err := d.Dial(ctx, network, addr)
	if err != nil {
		closed()
		return nil, err
	}
	return countedConn{c, closed}, nil
}

type countedConn struct {
	net.Conn
	closed func()
}

func (c countedConn) Close() error {
	c.closed()
	return c.Conn.Close()
}
