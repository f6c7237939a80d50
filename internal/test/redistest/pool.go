package redistest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/internal/test/expect"
)

// FewConnections checks that c has at most four connections to each server soon after a burst, while a waiter
// is subscribed. Its URL has client_name=burst. rival is another Client, and the servers are the primaries.
func FewConnections(t *testing.T, c, rival *distlock.Client, servers ...*redis.Client) {
	ctx, cancel := context.WithCancel(t.Context())
	var waiter, burst sync.WaitGroup
	defer waiter.Wait()
	defer cancel()
	eventually := expect.Within(20*time.Second, 10*time.Millisecond)
	most := func(filter ...any) (n int) {
		for _, s := range servers {
			list, err := s.Do(ctx, append([]any{"CLIENT", "LIST"}, filter...)...).Text()
			expect.NoError(t, err)
			n = max(n, strings.Count(list, " name=burst "))
		}
		return n
	}
	_, err := rival.Lock(ctx, "busy")
	expect.NoError(t, err)
	began := time.Now()
	waiter.Go(func() { _, _ = c.Lock(ctx, "busy") })
	eventually(t, "the waiter subscribes", func() bool { return most("TYPE", "pubsub") > 0 })

	onAll := func(args ...any) {
		for _, s := range servers {
			expect.NoError(t, s.Do(ctx, args...).Err())
		}
	}
	onAll("CLIENT", "PAUSE", time.Minute.Milliseconds(), "WRITE") // so the requests overlap on any machine
	for i := range 100 {
		burst.Go(func() {
			name := fmt.Sprint("name", i%50)
			_, err := c.Inspect(ctx, name)
			if err == nil {
				err = distlock.Do(ctx, c, name, func(context.Context, *distlock.Lock) error { return nil })
			}
			if err != nil && ctx.Err() == nil {
				t.Log(err) // a busy machine
			}
		})
	}
	defer burst.Wait()
	eventually(t, "calls that hang do not keep others from connecting", func() bool { return most() > 10 })
	onAll("CLIENT", "UNPAUSE")
	burst.Wait()
	if time.Since(began) >= 250*time.Millisecond { // a login may have been so slow that c keeps its connections
		eventually = expect.Within(3*time.Minute, 10*time.Millisecond)
	}
	eventually(t, "at most four connections are left", func() bool { return most() <= 4 })
}

// ConnectionOutlivesCaller checks that calls that time out close no connection of c, and that their late grants are
// released. Its URL has client_name=slow, and a pool_size, so that no connection counts as spare. The servers are
// the primaries.
func ConnectionOutlivesCaller(t *testing.T, c *distlock.Client, servers ...*redis.Client) {
	ctx := t.Context()
	held, err := c.Lock(ctx, "held", distlock.WithWait(time.Minute))
	expect.NoError(t, err)
	connections := func() (addrs []string) {
		for _, s := range servers {
			for line := range strings.Lines(s.ClientList(ctx).Val()) {
				if strings.Contains(line, " name=slow ") {
					addrs = append(addrs, strings.Fields(line)[1])
				}
			}
		}
		return addrs
	}
	before := connections()
	for _, s := range servers {
		expect.NoError(t, s.Do(ctx, "CLIENT", "PAUSE", 1500, "WRITE").Err())
	}
	if _, err := c.Lock(ctx, "late", distlock.WithWait(100*time.Millisecond)); err == nil {
		t.Fatal("a paused server has granted a lock")
	}
	_, err = c.Lock(ctx, "late", distlock.WithWait(10*time.Second)) // less than the TTL

	after := connections() // before Unlock, which is a direct call, and so closes its connection if the machine stalls
	expect.NoError(t, errors.Join(err, held.Unlock()))
	if len(before) == 0 || slices.ContainsFunc(before, func(addr string) bool { return !slices.Contains(after, addr) }) {
		t.Errorf("the connections were %q, and are %q", before, after)
	}
}

// RenewalPassesDeadConnections checks that a holder keeps its lock if all the connections of a burst go silent, while
// new ones work. url has no parameters.
func RenewalPassesDeadConnections(t *testing.T, url string) {
	u, err := serverurl.Parse(url + "?quarantine=0&pool_size=30") // so that no trimmer helps
	expect.NoError(t, err)
	old := faultproxy.NewDialer()
	defer old.Close()
	u.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		if old.Faults().RequestsCut {
			return new(net.Dialer).DialContext(ctx, network, address)
		}
		return old.Dial(ctx, network, address)
	}
	d, err := u.Scheme.Open(t.Context(), u)
	expect.NoError(t, err)
	c, err := distlock.New(d, distlock.WithTTL(6*time.Second))
	expect.NoError(t, err)
	defer c.Close()
	lock, err := c.Lock(t.Context(), t.Name())
	expect.NoError(t, err)

	old.Delay(100 * time.Millisecond)
	var burst sync.WaitGroup
	for range 12 {
		burst.Go(func() { _, _ = c.Inspect(t.Context(), t.Name()) }) // only to connect
		time.Sleep(20 * time.Millisecond)                            // or they could share a request
	}
	burst.Wait()
	expect.NoError(t, lock.Renew(t.Context()))
	old.Cut()
	for lock.Renew(t.Context()) != nil {
		expect.NoError(t, lock.Err())
	}
	old.Reset() // so that Close need not wait
}

// CallPassesResetConnections checks that TryLock succeeds if a gateway has forgotten more idle connections than go-redis
// has retries, and resets each one when it is used. url has no parameters. open returns its driver, and the clients
// of the servers that have the lock "n".
func CallPassesResetConnections(t *testing.T, url string, open func(*serverurl.URL) (driver.Driver, []*redis.Client)) {
	u, err := serverurl.Parse(url + "?quarantine=0&pool_size=30&pipeline_pool_size=-1") // so that no trimmer helps
	expect.NoError(t, err)
	gateway := faultproxy.NewDialer()
	defer gateway.Close()
	u.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := gateway.Dial(ctx, network, address)
		return struct{ net.Conn }{conn}, err // so go-redis cannot see the reset before it writes
	}
	d, servers := open(u)
	c, err := distlock.New(d)
	expect.NoError(t, err)
	defer c.Close()
	expect.NoError(t, distlock.Do(t.Context(), c, "n", func(context.Context, *distlock.Lock) error { return nil }))

	for _, s := range servers {
		FillPool(t, s, 12)
	}
	gateway.Reset()
	lock, err := c.TryLock(t.Context(), "n")
	expect.NoError(t, err)
	expect.NoError(t, lock.Unlock())
}
