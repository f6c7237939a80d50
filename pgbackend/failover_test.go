package pgbackend

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock"
)

// A host's name lists its addresses. "off" drops packets, "down" refuses them, and all others lead to the server.
func TestFirstCallFindsThePrimary(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	s.driver() // creates the tables
	delays := map[string]time.Duration{"off": time.Hour, "lossy": time.Second, "slow": quickDial + time.Second/4}
	var wg sync.WaitGroup // with t.Parallel, only one case for each processor would wait at a time
	defer wg.Wait()
	for hosts, skips := range map[string]int32{
		"off,near":   1,
		"off-near":   1,
		"lossy,near": 0, // TCP repeats a lost SYN after a second, and the next host may be a former primary
		"slow,down":  1,
		"slow":       0,
	} {
		run := func(t *testing.T) {
			config, err := pgxpool.ParseConfig(strings.NewReplacer(s.server.Addr(), hosts, "sslmode=disable", "sslmode=prefer").Replace(s.server.PostgresURL()))
			must(t, err)
			config.ConnConfig.ConnectTimeout = time.Hour
			var unanswered atomic.Int32
			config.ConnConfig.LookupFunc = func(_ context.Context, host string) ([]string, error) { return strings.Split(host, "-"), nil }
			config.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
				host, _, _ := strings.Cut(address, ":")
				if host == "down" {
					return nil, syscall.ECONNREFUSED
				}
				if delay, slow := delays[host]; slow {
					select {
					case <-time.After(delay):
					case <-ctx.Done():
						unanswered.Add(1)
						return nil, ctx.Err()
					}
				}
				return net.Dial(network, s.server.Addr())
			}
			client, err := New(config, &Options{Schema: s.schema}, distlock.WithTTL(time.Minute))
			must(t, err)
			defer client.Close()
			must(t, cycle(t.Context(), client))
			if n := unanswered.Load(); n > skips {
				t.Errorf("%d dials were given up, want at most %d", n, skips)
			}
		}
		wg.Go(func() { t.Run(hosts, run) })
	}
}
