package redisfence_test

import (
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/fence/internal/fencetest"
	"example.com/distlock/fence/redisfence"
	"example.com/distlock/internal/harness/testbed"
)

func FuzzStoredClaim(f *testing.F) {
	c, fence := connect(f), redisfence.Fence{Prefix: testbed.Name(f), Generation: fencetest.Ours.Generation}
	fencetest.FuzzStored(f, true, func(t *testing.T, stored string) (string, error) {
		ctx, key := t.Context(), fence.Prefix+":{n}"
		must(t, c.Set(ctx, key, stored, 0).Err())
		err := c.Watch(ctx, func(tx *redis.Tx) error { return fence.Claim(ctx, tx, "n", fencetest.Ours.Token) })
		return c.Get(ctx, key).Val(), err
	})
}
