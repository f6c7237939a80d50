//go:build linux || darwin

package main

import (
	"context"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

func TestCommandsOnFullRedis(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := testbed.Redis(t, testbed.Own())
	skipFirstPause(t, s)
	for _, scheme := range []string{"redis", "redlock"} {
		redisDo(t, s, "CONFIG SET maxmemory 0")
		server := scheme + "://" + s.Addr()
		c, do := dial(t, server), operator(t, server)
		mustLock(t, c, "stuck", distlock.WithMetadata("web-7"))
		if _, err := distlock.Once(t.Context(), c, "job", time.Hour, func(context.Context, *distlock.Lock) error { return nil }); err != nil {
			t.Fatal(err)
		}
		redisDo(t, s, "CONFIG SET maxmemory 1")
		do(exitOK, "stuck", "list")
		do(exitOK, "web-7", "inspect", "stuck")
		do(exitOK, "removed this holder", "unlock", "-yes", "stuck")
		do(exitOK, "job", "list", "-marks")
		do(exitOK, "", "forget", "job")
		do(exitNothing, "", "forget", "job")
		do(exitError, "maxmemory", "check")
	}
}
