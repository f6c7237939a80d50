package redisbackend

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"example.com/distlock/internal/redistools"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

// The URL lists machines that the Cluster has long replaced, and that drop all packets.
func TestNewClientsPassOverDeadNodes(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const dead1, dead2 = "127.0.0.1:1", "127.0.0.1:2" // the dialer keeps requests from them
	k := newCluster(t)
	k.endQuarantine(defaultPrefix)
	url := fmt.Sprintf("redis+cluster://%s,%s,%s?dial_timeout=1h", dead1, dead2, k.addrs[0])
	ctx, cancel := context.WithTimeout(t.Context(), maxWait)
	defer cancel()
	var clients sync.WaitGroup
	defer clients.Wait()
	for i := range 30 {
		var dropped atomic.Int32
		u, err := serverurl.Parse(url)
		expect.NoError(t, err)
		u.Dial = func(dial context.Context, network, addr string) (net.Conn, error) {
			if addr != dead1 && addr != dead2 {
				return new(net.Dialer).DialContext(dial, network, addr)
			}
			dropped.Add(1)
			<-ctx.Done()
			return nil, &net.OpError{Op: "dial", Net: network, Err: os.ErrDeadlineExceeded}
		}
		b, err := driverFor(u)
		expect.NoError(t, err)
		clients.Go(func() {
			defer b.Close(ctx)
			if err := b.Check(ctx); err != nil {
				t.Errorf("Check: %v", err)
				return
			}
			// Unlike a lock, this command reloads no slots if a busy machine delays it.
			if err := b.conn.Client.Del(ctx, b.layout.Probe()).Err(); err != nil || dropped.Load() > 2 {
				t.Errorf("the first command has the error %v, after %d dials to 2 dead nodes", err, dropped.Load())
			}
			if _, err := b.NewLock(request(fmt.Sprint("job", i))).Acquire(ctx); err != nil {
				t.Errorf("Acquire: %v", err)
			}
			if _, _, err := b.Locks("")(ctx); err != nil {
				t.Errorf("list: %v", err)
			}
			if _, err := redistools.Count(ctx, b.conn.Client, b.layout); err != nil {
				t.Errorf("Count: %v", err)
			}
		})
	}
}

func TestCheckNeedsOnlyShardOfVersionKey(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	k := newCluster(t)
	u, err := serverurl.Parse("redis+cluster://" + strings.Join(k.addrs, ",") + "?quarantine=1h")
	expect.NoError(t, err)
	_, alive := k.slot("distlock:version") // not the shard of bucket 0
	for i := range k.nodes {
		if i != alive {
			k.do(i, "CONFIG", "SET", "min-replicas-to-write", "1")
		}
	}
	b, err := driverFor(u)
	expect.NoError(t, err)
	defer b.Close(t.Context())
	expect.NoError(t, b.Check(t.Context()))
}
