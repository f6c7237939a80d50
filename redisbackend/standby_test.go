package redisbackend

import (
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
)

func TestLeadOutlastsLatePassword(t *testing.T) {
	t.Parallel()
	redistest.LatePassword(t, "redis", testbed.Redis(t).Addr(), func(c redis.UniversalClient, opts ...distlock.Option) (*distlock.Client, error) {
		return New(c, nil, opts...)
	})
}
