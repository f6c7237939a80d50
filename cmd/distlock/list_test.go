//go:build linux || darwin

package main

import (
	"strings"
	"testing"

	"example.com/distlock/internal/harness/testbed"
)

func TestWaitersOnPostgres(t *testing.T) {
	t.Parallel()
	server := testbed.Postgres(t).PostgresURL() + "&prefix=" + testbed.Name(t)
	lock, do := mustLock(t, dial(t, server), "job"), operator(t, server)
	r := startRun(t, server, "-wait", "1m", "job", "--", "true")
	eventually(t, "list shows the waiter", func() bool { return strings.Contains(do(exitOK, "", "list"), "  1        ") })
	lock.Unlock()
	r.exits(exitOK, "")
}

func TestWaitersOnRedlock(t *testing.T) {
	t.Parallel()
	server := ownURL(t, "redlock://"+strings.Join(redlockAddrs(t), ","))
	lock, do := mustLock(t, dial(t, server), "job"), operator(t, server)
	do(exitOK, "  unknown  "+lock.Token().String(), "list")
	do(exitOK, `"waiters":0`, "list", "-json") // scripts rely on a number
	do(exitOK, "waiters  unknown", "unlock", "-yes", "job")
	do(exitOK, "waiters  unknown", "inspect", "job")
}
