//go:build linux || darwin

package main

import (
	"strings"
	"testing"

	"example.com/distlock/internal/test/tier"
)

func TestURLAsName(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const says = "give the server with -server"
	server := ownURL(t, redisURL(t))
	c := dial(t, server)
	for name, warns := range map[string]bool{
		"redis://cache": true, "ZK://a,b": true, "postgres://app@db/shop": true, "host=db dbname=shop": true,
		"https://example.com/@a": false, "user=7": false, "redis": false, "reset-password = 7": false,
	} {
		mustLock(t, c, name)
		for _, args := range [][]string{{"list", name}, {"inspect", name}, {"list", "--", name}, {"unlock", "-yes", name}} {
			code, out, errs := program(t.Context(), append(args, "-server", server)...)
			if code != exitOK || !strings.Contains(out, name) || strings.Contains(errs, says) != (warns && args[1] != "--") {
				t.Errorf("%q: exit %d\n%s%s", args, code, out, errs)
			}
		}
	}
	startRun(t, server, "redis://cache", "--", "true").exits(exitOK, says)
	r := startRun(t, server, "--", "redis://cache", "--", "true")
	if r.exits(exitOK, ""); r.stderr.String() != "" {
		t.Errorf("after --: %s", r.stderr)
	}
}

func TestPasswordInName(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server := ownURL(t, redisURL(t))
	for _, name := range []string{
		"redis://:" + passwordWith("") + "@cache", "etcd://app:" + passwordWith(` "`) + "@db", "redis://" + passwordWith("") + "@cache",
		"postgres://app@shop:" + passwordWith("") + "@db", "redis://cache?password=" + passwordWith(" "),
	} {
		for _, command := range []string{"list", "inspect", "inspect -json", "unlock", "unlock -json", "forget", "forget", "forget -json"} {
			if command == "inspect" { // from here on, the name has a mark
				for range 2 {
					r := startRun(t, server, "-v", "-once", "1h", name, "--", "true")
					r.exits(exitOK, "looks like")
					showsNoPassword(t, r.stderr.String())
				}
			}
			_, out, errs := program(t.Context(), append(strings.Fields(command), "-server", server, "--", name)...)
			showsNoPassword(t, out+errs)
		}
	}
}

func TestPasswordInStoredName(t *testing.T) {
	t.Parallel()
	server := ownURL(t, redisURL(t))
	name := "redis://app:" + passwordWith("") + "@cache"
	startRun(t, server, "-once", "1h", name, "--", "true").exits(exitOK, "looks like")
	mustLock(t, dial(t, server), name)
	for _, marks := range []string{"-marks=false", "-marks"} {
		_, table, errs := program(t.Context(), "list", marks, "-server", server)
		if showsNoPassword(t, table); !strings.Contains(table, "redis://...@cache") || !strings.Contains(errs, "-json") {
			t.Errorf("list %s lacks the name or the warning:\n%s%s", marks, table, errs)
		}
		if _, exact, _ := program(t.Context(), "list", marks, "-json", "-server", server); !strings.Contains(exact, name) {
			t.Errorf("list %s -json lacks the name that scripts pass to unlock and forget:\n%s", marks, exact)
		}
	}
}

func TestPasswordInTooLongName(t *testing.T) {
	t.Parallel()
	name := "redis://app:" + passwordWith(strings.Repeat("x", 600)) + "@cache"
	code, out, errs := program(t.Context(), "inspect", "-server", redisURL(t), "--", name)
	if showsNoPassword(t, out+errs); code == exitOK {
		t.Error("the name was accepted")
	}
}

func TestWildcardInName(t *testing.T) {
	t.Parallel()
	const says = `distlock list "Order/"`
	server := ownURL(t, redisURL(t))
	do := operator(t, server)
	do(exitOK, says, "list", "Order/*")
	do(exitOK, says, "list", "-json", "Order/*")
	do(exitOK, says, "inspect", "Order/*")
	do(exitNothing, says, "unlock", "Order/*")
	do(exitOK, `distlock list -marks "Order/"`, "list", "-marks", "Order/*")
	do(exitNothing, `distlock list -marks "Order/"`, "forget", "Order/*")

	mustLock(t, dial(t, server), "Order/*")
	for _, command := range []string{"list", "inspect"} {
		if _, out, errs := program(t.Context(), command, "-server", server, "Order/*"); !strings.Contains(out, "Order/*") || errs != "" {
			t.Errorf("%s with a lock of that name: %s%s", command, out, errs)
		}
	}
}
