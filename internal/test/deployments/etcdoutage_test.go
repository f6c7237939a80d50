//go:build deployments

package deployments

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock"
)

// testEtcdOutage checks that Clients recover at once, whatever they did during a long outage. The
// longer a server is down, the longer gRPC waits between attempts to connect, up to two minutes.
func testEtcdOutage(t *testing.T) {
	const outage, limit = 2 * time.Minute, 3 * time.Second
	d := etcdSetup{program: newestEtcd}.start(t)
	ctx, cancel := context.WithTimeout(t.Context(), outage+4*patience)
	defer cancel()

	type caller struct {
		role   string
		client *distlock.Client
		done   time.Time
		err    error
	}
	var callers []*caller
	// gRPC's pauses are random, so one Client for each role could be lucky.
	for i, role := range []string{"unused", "unused", "idle", "idle", "holding", "holding", "calling", "calling"} {
		c := openEtcd(t, clientv3.Config{Endpoints: d.cluster.Addrs()})
		callers = append(callers, &caller{role: role, client: c})
		if role == "unused" {
			continue
		}
		lock, err := c.Lock(ctx, fmt.Sprint("before-", i))
		must(t, err)
		if role != "holding" {
			must(t, lock.Unlock())
		}
	}
	version := d.version(t)

	for _, s := range d.cluster.Servers() {
		s.Kill(t)
	}
	back := make(chan struct{})
	var calls sync.WaitGroup
	t.Cleanup(calls.Wait)
	for i, c := range callers {
		calls.Go(func() {
			if c.role != "calling" {
				select {
				case <-back:
				case <-ctx.Done():
				}
			}
			name := fmt.Sprint("after-", i)
			if c.role == "holding" { // the other holder has lost this lock, but the servers still have it
				name = fmt.Sprint("before-", i^1)
			}
			_, c.err = c.client.Lock(ctx, name)
			c.done = time.Now()
		})
	}
	time.Sleep(outage)
	d.cluster.Restart(t)
	ready := time.Now()
	close(back)
	calls.Wait()

	report := fmt.Sprintf("%s, from the end of an outage of %v to a lock:", version, outage)
	for _, c := range callers {
		took := max(0, c.done.Sub(ready)) // a Client may be quicker than the check of the members
		report += fmt.Sprintf(" %s %.2f s;", c.role, took.Seconds())
		if c.err != nil || took > limit {
			t.Errorf("%s Client: Lock returns %v after %v; want a lock within %v", c.role, c.err, took, limit)
		}
	}
	fmt.Println(strings.TrimSuffix(report, ";"))
}
