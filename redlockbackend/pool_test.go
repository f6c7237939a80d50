package redlockbackend

import (
	"strings"
	"testing"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
)

func TestRenewalPassesDeadConnections(t *testing.T) {
	t.Parallel()
	nodes := testbed.RedisNodes(t, 3, testbed.Own())
	redistest.RenewalPassesDeadConnections(t, "redlock://"+strings.Join(testbed.Addrs(nodes), ","))
}
