package pgbackend

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock"
)

// A host's name lists its addresses. Those that begin with "off" drop packets, and all others lead to the server.
func TestFirstCallFindsThePrimary(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	s.driver() // creates the tables
	for hosts, c := range map[string]struct {
		ttl   time.Duration // TryLock has a third of it
		dials int32         // that get no answer
	}{
		"off1,near":      {6 * time.Second, 1},
		"off1,off2,near": {10 * time.Second, 2},
		"off1-near":      {time.Minute, 1},
		"far,off1":       {time.Minute, 2},
		"far":            {time.Minute, 0},
	} {
		t.Run(hosts, func(t *testing.T) {
			t.Parallel()
			config, err := pgxpool.ParseConfig(strings.NewReplacer(s.server.Addr(), hosts, "sslmode=disable", "sslmode=prefer").Replace(s.server.PostgresURL()))
			must(t, err)
			var unanswered atomic.Int32
			config.ConnConfig.LookupFunc = func(_ context.Context, host string) ([]string, error) { return strings.Split(host, "-"), nil }
			config.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
				if delay, slow := map[string]time.Duration{"off": time.Hour, "far": 2 * quickDial}[address[:3]]; slow {
					select {
					case <-time.After(delay):
					case <-ctx.Done():
						unanswered.Add(1)
						return nil, ctx.Err()
					}
				}
				return net.Dial(network, s.server.Addr())
			}
			client, err := New(config, &Options{Schema: s.schema}, distlock.WithTTL(c.ttl))
			must(t, err)
			defer client.Close()
			must(t, cycle(t.Context(), client))
			if n := unanswered.Load(); n > c.dials {
				t.Errorf("%d dials were given up, want at most %d", n, c.dials)
			}
		})
	}
}
