package redlockbackend

import (
	"strings"
	"testing"
	"time"

	"example.com/distlock/conformance"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

// urlAndKeys returns a URL with a new prefix, and a function that lists its keys on all nodes. It
// has only the keys of scopes, since those of a held lock may reach a node late.
func urlAndKeys(t *testing.T) (url string, keys func() []string) {
	addrs := testbed.Addrs(testbed.RedisNodes(t, 3))
	prefix := testbed.Name(t)
	url = "redlock://" + strings.Join(addrs, ",") + "?prefix=" + prefix
	backendtest.FillScope(t, url, "other", time.Hour)
	return url, redistest.Keys(t, prefix+":[^{v]*", addrs...)
}

func TestWipe(t *testing.T) {
	t.Parallel()
	url, keys := urlAndKeys(t)
	backendtest.Wipes(t, url, keys)
}

func TestRunURLLeavesNothing(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	url, keys := urlAndKeys(t)
	backendtest.Harmless(t, url, keys, func() { conformance.RunURL(t, url, "lead") })
}
