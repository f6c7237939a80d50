package redlockbackend

import (
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

func TestLeadOutlastsLatePassword(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	redistest.LatePassword(t, "redlock", testbed.Redis(t).Addr(), func(c redis.UniversalClient, opts ...distlock.Option) (*distlock.Client, error) {
		return New([]redis.UniversalClient{c}, nil, opts...)
	})
}
