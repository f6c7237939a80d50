package etcdfence_test

import (
	"testing"

	"example.com/distlock/fence/etcdfence"
	"example.com/distlock/fence/internal/fencetest"
	"example.com/distlock/internal/harness/testbed"
)

func FuzzStoredClaim(f *testing.F) {
	c, fence := connect(f), etcdfence.Fence{Prefix: testbed.Name(f), Generation: fencetest.Ours.Generation}
	fencetest.FuzzStored(f, false, func(t *testing.T, stored string) (string, error) {
		ctx, key := t.Context(), fence.Prefix+"/n"
		_, err := c.Put(ctx, key, stored)
		must(t, err)
		_, refusal := fence.Claim(ctx, c, "n", fencetest.Ours.Token)
		now, err := c.Get(ctx, key)
		must(t, err)
		return string(now.Kvs[0].Value), refusal
	})
}
