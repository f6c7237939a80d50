//go:build linux || darwin

package main

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

func TestDemoCleansUpAfterClosedPipe(t *testing.T) {
	tier.Slow(t)
	server := redis.NewClient(&redis.Options{Addr: testbed.Redis(t, testbed.Own()).Addr()})
	defer server.Close()
	cmd := exec.Command(os.Args[0], "demo", "evolution", "-redis", server.Options().Addr)
	cmd.Env = append(os.Environ(), asProgram+"=1", noDelay)
	out, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(out); !strings.Contains(lines.Text(), "SETNX lock A"); {
		if !lines.Scan() {
			t.Fatal("A did not take the lock")
		}
	}
	out.Close()
	cmd.Wait()
	if code := cmd.ProcessState.ExitCode(); code != exitError {
		t.Errorf("exit %d, want %d", code, exitError)
	}
	for _, key := range server.Keys(t.Context(), "*").Val() {
		if server.TTL(t.Context(), key).Val() == -1 {
			t.Errorf("key %s stays for ever", key)
		}
	}
}

func TestDemo(t *testing.T) {
	tier.Slow(t)
	t.Setenv(asProgram, "1") // for the actors
	for _, c := range []struct {
		args string
		code int
		says string
	}{
		{"reentry -redis " + testbed.Redis(t).Addr(), exitOK, "\nShown: A re-entrant lock"},
		{"-redis 127.0.0.1:1 reentry", exitError, "\nNOT SHOWN: 3 of 3"},
		{"-h", exitOK, "amnesia"},
		{"", exitUsage, "oversell"},
		{"reentry fairy", exitUsage, `unknown story "fairy"`},
		{"all -backends abacus", exitUsage, `unknown backend "abacus"`},
		{"oversell -backends etcd", exitUsage, "no scene on etcd"},
		{"all -redis a:1,b:1", exitUsage, "give one, or 5"},
		{"all -etcd a:1,a:1", exitUsage, "twice"},
		{"all -zookeeper host", exitUsage, "must be host:port"},
		{"all -redis redis://u:secret@host:1", exitUsage, "must be host:port"},
		{"--web counter", exitUsage, "choose from all, evolution, watchdog"},
		{"--web -port 65536", exitUsage, "port must be"},
		{"all -port 8080", exitUsage, "needs -web"},
		{"all -provider external", exitUsage, "unknown provider"},
	} {
		code, out, errs := program(t.Context(), strings.Fields("demo "+c.args)...)
		if code != c.code || !strings.Contains(out+errs, c.says) || code == exitUsage && out != "" || strings.Contains(errs, "secret") {
			t.Errorf("demo %s: exit %d, want %d and %q\n%s%s", c.args, code, c.code, c.says, out, errs)
		}
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if code, out, _ := program(ctx, "demo", "all"); code != exitInterrupted {
		t.Errorf("interrupted: exit %d\n%s", code, out)
	}
	if code, out, _ := program(ctx, "demo", "--web"); code != exitOK || !strings.Contains(out, "http://127.0.0.1:") {
		t.Errorf("interrupted page: exit %d\n%s", code, out)
	}
}
