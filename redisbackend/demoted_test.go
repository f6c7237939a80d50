package redisbackend

import (
	"testing"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
)

func TestOnlyPrimaryAnswers(t *testing.T) {
	t.Parallel()
	server := testbed.Redis(t, testbed.Own())
	n := open(t, server.Addr(), nil, noRetries)
	n.acquire(sharerOf(2))
	n.acquire(sharerOf(2))
	redistest.OnlyPrimaryAnswers(t, n.backend, n.raw)
	_, err := n.lock(sharerOf(2)).Acquire(t.Context())
	wantTransient(t, err)
}
