package redisbackend

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

// The server's clock runs as fast as chrony lets it by default, so leases end there early.
func TestOneHolderWhileTheServerClockSlews(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const ttl, rate = 6 * time.Second, 1.0 / 12
	for name, c := range map[string]struct {
		options *Options
		lease   distlock.LockOption
		cutOff  bool
	}{
		"holder is cut off":               {lease: distlock.WithTTL(ttl), cutOff: true},
		"fixed lease outlasts quarantine": {lease: distlock.WithFixedLease(ttl), options: &Options{Quarantine: ttl / 3}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := testbed.Redis(t, testbed.Own(), testbed.OwnClock())
			link := server.Proxy(t)
			holder := newClient(t, redis.NewClient(&redis.Options{Addr: link.Addr()}), c.options, distlock.WithReleaseTimeout(time.Second))
			rival := newClient(t, redis.NewClient(&redis.Options{Addr: server.Addr()}), c.options)
			lock := mustLock(t, holder, "n", c.lease)
			if c.cutOff {
				link.Cut()
			}
			began := time.Now()
			eventually(t, "the rival gets the lock", func() bool {
				expect.NoError(t, server.Fault().ShiftClock(t.Context(), time.Duration(rate*float64(time.Since(began)))))
				_, err := rival.TryLock(t.Context(), "n")
				return err == nil
			})
			if lock.Err() == nil {
				t.Errorf("two holders for %v", time.Until(lock.ValidUntil()))
			}
		})
	}
}
