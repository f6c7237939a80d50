//go:build deployments

package deployments

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/zkbackend"
)

var growthTime = flag.Duration("growth", 0, "how long TestZooKeeperGrowth runs; it needs five minutes or more")

func doNothing(context.Context, *distlock.Lock) error { return nil }

// A killableClient has a network of its own, so it can vanish without a last request.
type killableClient struct {
	*distlock.Client
	network *faultproxy.Proxy
}

func newKillableClient(t *testing.T, addrs []string) *killableClient {
	network := faultproxy.NewDialer()
	c, err := zkbackend.New(addrs, &zkbackend.Options{Dial: network.Dial})
	must(t, err)
	t.Cleanup(func() { _, _ = c.Close(), network.Close() })
	return &killableClient{c, network}
}

// Four Clients lock 1,000 new names a second on default servers. Every 20 s, one of them is killed and replaced.
// Beside that, 100 names are locked every second. A directory of these that is removed returns at once, which
// is how servers come to hide nodes. Sweeps must not cause that.
func TestZooKeeperGrowth(t *testing.T) {
	if *growthTime == 0 {
		t.Skip("make growth runs this test")
	}
	const rate, busyNames, killEvery = 1_000, 100, 20
	t.Setenv("_JAVA_OPTIONS", "-Xmx1000m") // the default of zkServer.sh, instead of the testbed's small heap
	addrs := testbed.ZooKeeper(t, members, testbed.Own(), testbed.Direct(), testbed.ZooKeeperSample()).Addrs()
	observer := connectZooKeeper(t, addrs...)
	defer observer.Close()
	var clients [4]*killableClient
	for i := range clients {
		clients[i] = newKillableClient(t, addrs)
	}

	var calls sync.WaitGroup
	defer calls.Wait()
	var orders atomic.Int64
	var dirs []int32 // after each second
	created, returns := map[string]int64{}, 0
	seconds, tick := int(growthTime.Seconds()), time.NewTicker(time.Second)
	defer tick.Stop()
	for second := range seconds {
		if second%killEvery == killEvery-1 {
			i := second / killEvery % len(clients)
			dead := clients[i]
			must(t, dead.network.Close())
			calls.Go(func() { _ = dead.Close() })
			clients[i] = newKillableClient(t, addrs)
		}
		for i := range rate + busyNames {
			c, name := clients[i%len(clients)], fmt.Sprint("order-", second*rate+i)
			if i >= rate {
				name = fmt.Sprint("busy-", i)
			}
			calls.Go(func() {
				time.Sleep(time.Duration(i%rate) * time.Second / rate)
				if ran, _ := distlock.TryDo(t.Context(), c.Client, name, doNothing); ran && i < rate {
					orders.Add(1)
				}
			})
		}
		<-tick.C
		for i := rate; i < rate+busyNames && second%10 == 0; i++ {
			dir := fmt.Sprint("/distlock/locks/busy-", i)
			if exists, stat, _ := observer.Exists(dir); exists {
				if created[dir] != 0 && created[dir] != stat.Czxid {
					returns++
				}
				created[dir] = stat.Czxid
			}
		}
		_, stat, err := observer.Exists("/distlock/locks")
		must(t, err)
		if dirs = append(dirs, stat.NumChildren); second%60 == 59 {
			minute := dirs[second-59:]
			t.Logf("minute %d: %d names so far, %d to %d directories", second/60+1, orders.Load(), slices.Min(minute), slices.Max(minute))
		}
	}

	perMinute := float64(returns) / busyNames / growthTime.Minutes()
	t.Logf("a busy name's directory has returned %.2f times a minute", perMinute)
	if perMinute > 0.3 { // the servers need at least six minutes for one minute's names
		t.Error("sweeps remove the directories of busy names")
	}
	if n := int(orders.Load()); n < seconds*rate*9/10 {
		t.Errorf("only %d names were locked", n)
	}
	// A sweep leaves one minute's names, and another minute's come before the next. One sweep may be killed.
	if most := slices.Max(dirs); most > 3*60*rate {
		t.Errorf("there were %d directories", most)
	}
}

// One reset costs no lock, although the session has nearly as many as it can, and the server is far away.
func TestZooKeeperResetWithManyLocks(t *testing.T) {
	c := newKillableClient(t, testbed.ZooKeeper(t, 1, testbed.Own(), testbed.ZooKeeperSample()).Addrs())
	locks := make([]*distlock.Lock, 24_000)
	var wg sync.WaitGroup
	for part := range 64 {
		wg.Go(func() {
			for i := part; i < len(locks) && !t.Failed(); i += 64 {
				var err error
				if locks[i], err = c.Lock(t.Context(), fmt.Sprint("shard-", i)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	if wg.Wait(); t.Failed() {
		return
	}
	c.network.Delay(35 * time.Millisecond) // each way
	c.network.Reset()
	began := time.Now()
	must(t, distlock.Do(t.Context(), c.Client, "another", doNothing))
	t.Logf("the next call has taken %v", time.Since(began).Round(time.Millisecond))
	must(t, locks[0].Renew(t.Context()))
	for _, l := range locks {
		must(t, l.Err())
	}
}
