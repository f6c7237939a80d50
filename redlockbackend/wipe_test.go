package redlockbackend

import (
	"strings"
	"testing"

	"example.com/distlock/internal/admin/admintest"
	"example.com/distlock/internal/redisnode/redistest"
	"example.com/distlock/internal/testbed"
)

// urlAndKeys returns a URL with a new prefix, and a function that lists its keys on all nodes. It
// leaves out the neighbor's keys, which a node outside the majority may get late.
func urlAndKeys(t *testing.T) (url string, keys func() []string) {
	var addrs []string
	for _, s := range testbed.RedisNodes(t, 3) {
		addrs = append(addrs, s.Addr())
	}
	prefix := testbed.Name(t)
	url = "redlock://" + strings.Join(addrs, ",") + "?prefix=" + prefix
	return url, redistest.Keys(t, prefix+":[^{v]*", addrs...)
}

func TestWipe(t *testing.T) {
	t.Parallel()
	url, keys := urlAndKeys(t)
	admintest.Wipes(t, url, keys)
}
