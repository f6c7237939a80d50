package redisbackend

import (
	"errors"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock/conformance"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

func TestWipe(t *testing.T) {
	t.Parallel()
	addr, prefix := testbed.Redis(t).Addr(), testbed.Name(t)
	server := "redis://" + addr + "?prefix=" + prefix
	backendtest.FillScope(t, server+"ab", "run-1", time.Hour) // the next prefix would match it as a pattern
	backendtest.Wipes(t, server+url.QueryEscape(`*[a]?\`), redistest.Keys(t, prefix+"*", addr))
}

func TestWipeCluster(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	addrs := newCluster(t).addrs
	backendtest.Wipes(t, "redis+cluster://"+addrs[0]+"?quarantine=0", redistest.Keys(t, "*", addrs...))
}

func TestWipeWithoutScan(t *testing.T) {
	t.Parallel()
	rules := append(redistest.DocumentedRules(t, "redis"), "-scan")
	addr := testbed.Redis(t, testbed.Own(), testbed.RedisUser("app", "secret", rules...)).Addr()
	server := "redis://app:secret@" + addr
	backendtest.FillScope(t, server, "run-1", time.Hour)
	if err := backendtest.WipeScope(t, server, "run-1"); !errors.Is(err, admin.ErrRestExpires) {
		t.Errorf("Wipe: %v, want ErrRestExpires", err)
	}
	if keys := redistest.Keys(t, "*", addr)(); len(keys) != 1 || !strings.HasSuffix(keys[0], ":done:job") {
		t.Errorf("keys %q, want only the mark", keys)
	}
}

// Releases before 0.6.0 have written this key without an expiry, so a Wipe without SCAN must know it.
func TestLastingKeysIncludeThoseOfEarlierReleases(t *testing.T) {
	t.Parallel()
	const key = "distlock:{988}:server"
	if layout := (redisnode.Layout{Prefix: defaultPrefix}); !slices.Contains(layout.Lasting(), key) {
		t.Errorf("%s is not among the keys that never expire", key)
	}
}

func TestRunURLLeavesNothing(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	addr, prefix := testbed.Redis(t).Addr(), testbed.Name(t)
	server := "redis://" + addr + "?prefix=" + prefix
	backendtest.Harmless(t, server, redistest.Keys(t, prefix+"*", addr), func() {
		conformance.RunURL(t, server+"&quarantine=1h", "lead")
	})
}
