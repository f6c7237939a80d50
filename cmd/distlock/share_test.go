//go:build linux || darwin

package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

func sharingURLs(t *testing.T) []string {
	return []string{redisURL(t), "zookeeper://" + zooKeeperAddr(t), "etcd://" + etcdAddr(t)}
}

func TestRunWithLimit(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server, name := redisURL(t), testbed.Name(t)
	echo := func(flags string) *running {
		return startRun(t, server, append(strings.Fields(flags), name, "--", "echo", "ran")...)
	}
	c := dial(t, server)
	mustLock(t, c, name, distlock.WithLimit(2))
	second := startRun(t, server, append([]string{"-limit", "2", name}, holding...)...)
	second.ready()
	echo("-limit 2 -v -skip-code 75").exits(75, "is held by 2 holders with a limit of 2")
	echo("-limit 3 -skip-code 75").exits(exitUsage, "others have a limit of 2, this call has a limit of 3")
	echo("-shared -wait 1h").exits(exitUsage, "others have a limit of 2, this call has a read lock")

	third := echo("-limit 2 -wait 1m")
	awaitWaiter(t, c, name)
	second.stdin.Close()
	second.exits(0, "")
	if out := third.exits(0, ""); out != "ran\n" {
		t.Errorf("output %q", out)
	}
}

func awaitWaiter(t *testing.T, c *distlock.Client, name string) {
	t.Helper()
	eventually(t, "the run waits", func() bool {
		info, _ := c.Inspect(t.Context(), name)
		return info.Waiters == 1
	})
}

func TestRunShared(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server, name := redisURL(t), testbed.Name(t)
	c := dial(t, server)
	reader := mustLock(t, c, name, distlock.Shared())
	if out := startRun(t, server, "--shared", name, "--", "echo", "read").exits(0, ""); out != "read\n" {
		t.Errorf("output %q", out)
	}
	writer := startRun(t, server, "-wait", "1m", name, "--", "true")
	awaitWaiter(t, c, name)
	startRun(t, server, "-shared", "-v", "-skip-code", "75", name, "--", "true").exits(75, "1 reader, and has 1 waiter")
	late := afterShortWait(func(wait string) *running { return startRun(t, server, "-shared", "-wait", wait, name, "--", "true") })
	late.exits(exitHeld, "1 reader after -wait "+late.Args[slices.Index(late.Args, "-wait")+1]+"; this run was behind a writer")
	reader.Unlock()
	writer.exits(0, "")

	code, _, errs := program(t.Context(), "run", "-server", "redlock://"+testbed.Redis(t).Addr(), "-shared", name, "--", "true")
	if code != exitUsage || !strings.Contains(errs, "Redlock has only exclusive locks") {
		t.Errorf("on Redlock: exit %d\n%s", code, errs)
	}
}

func TestRunNestedSharers(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server := redisURL(t)
	const around = "the distlock run around this one"
	for _, c := range []struct {
		limit        int // of an older holder, whose token Inspect shows; 0 if there is none
		outer, inner string
		code         int
		says         string
	}{
		{0, "", "-shared", exitHeld, around},
		{3, "-limit 3", "-limit 3 -wait 1m", 7, ""},
		{3, "-limit 3", "-once 1m", exitHeld, around},
		{2, "-limit 2", "-limit 2", exitHeld, around},
		{2, "-limit 2", "-limit 3", exitUsage, "others have a limit of 2"},
	} {
		t.Run(c.outer+" then "+c.inner, func(t *testing.T) {
			name := testbed.Name(t)
			if c.limit > 0 {
				mustLock(t, dial(t, server), name, distlock.WithLimit(c.limit))
			}
			args := slices.Concat(strings.Fields(c.outer), []string{name, "--", os.Args[0], "run"}, strings.Fields(c.inner), []string{name, "--", "sh", "-c", "exit 7"})
			startRun(t, server, args...).exits(c.code, c.says)
		})
	}
}

func TestOperateSharedLock(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	together(t, sharingURLs(t), schemeOf, func(t *testing.T, url string) {
		server := ownURL(t, url)
		c, do := dial(t, server), operator(t, server)
		var pool []*distlock.Lock
		for i := range 3 {
			pool = append(pool, mustLock(t, c, "pool", distlock.WithLimit(5), distlock.WithMetadata(fmt.Sprint("web-", i))))
		}
		mustLock(t, c, "read", distlock.Shared())
		mustLock(t, c, "write", distlock.WithMetadata("alone"))

		do(exitOK, "  web-0  (shared: 3 holders with a limit of 5)\n", "list")
		do(exitOK, "  alone\n", "list")
		do(exitOK, `"waiters":0,"sharers":3,"limit":5}`, "list", "-json")
		do(exitOK, "\nshared   1 reader", "inspect", "read")
		do(exitOK, `"waiters":0,"sharers":1}`, "inspect", "-json", "read")
		do(exitOK, `"waiters":0,"removed":true}`, "unlock", "-yes", "-json", "write")

		last := pool[2].Token()
		do(exitNothing, "no holder has the token", "unlock", "-token", (last + 1).String(), "pool")
		do(exitNothing, "distlock inspect shows all 3 holders", "unlock", "-token", (last + 32).String(), "pool")
		do(exitUsage, "distlock inspect shows all 3 holders", "unlock", "pool")
		do(exitOK, "\n\nholder   web-2\n", "inspect", "pool")
		do(exitOK, fmt.Sprintf(`"token":"%v"}]}`, last), "inspect", "-json", "pool")
		do(exitOK, "name     pool\nholder   web-2\n", "unlock", "-token", last.String(), "pool")
		do(exitOK, fmt.Sprintf(`"token":"%v","waiters":0,"sharers":2,"limit":5,"removed":true}`, pool[0].Token()), "unlock", "-yes", "-json", "pool")
		lost := func(lock *distlock.Lock) bool { return errors.Is(lock.Renew(t.Context()), distlock.ErrLost) }
		eventually(t, "both have lost the lock", func() bool { return lost(pool[0]) && lost(pool[2]) })
		do(exitOK, "holder   web-1", "inspect", "pool")
		do(exitOK, "removed this holder\n", "unlock", "-yes", "pool")
		do(exitNothing, "the lock is free", "unlock", "-yes", "pool")
	})
}
