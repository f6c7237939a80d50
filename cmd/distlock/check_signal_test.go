//go:build linux || darwin

package main

import (
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

func TestCheckAfterASignal(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	interrupt := func(t *testing.T, prepare func(*running)) *running {
		proxy := testbed.Redis(t, testbed.Own()).Proxy(t)
		proxy.Delay(100 * time.Millisecond) // so that the signal comes before the first case
		r := newRun(t, "redis://"+proxy.Addr())
		r.Args = []string{r.Path, "check", "-conformance"}
		prepare(r)
		r.start()
		expect.Within(20*time.Second, 10*time.Millisecond)(t, "the check connects", func() bool { return proxy.Stats().Conns > 0 })
		r.Process.Signal(syscall.SIGTERM)
		return r
	}

	t.Run("announces", func(t *testing.T) {
		interrupt(t, func(*running) {}).exits(exitInterrupted, "a second signal")
	})

	t.Run("broken-pipe", func(t *testing.T) {
		reader, writer, err := os.Pipe()
		expect.NoError(t, err)
		defer writer.Close()
		reader.Close()
		interrupt(t, func(r *running) { r.Stderr = writer }).exits(exitInterrupted, "")
	})
}

func TestCleanupWithoutCtrlC(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	type ending struct {
		name, args string
		code       int
	}
	const bench = "bench -out= -workloads=alone -duration=1s -warmup=1ms"
	together(t, []ending{
		{"check-hangup", "check -conformance", exitInterrupted},
		{"bench-hangup", bench, exitInterrupted},
		{"bench-pipe", bench, exitClosedPipe},
		{"bench-nohup", bench, exitOK},
	}, func(c ending) string { return c.name }, func(t *testing.T, c ending) {
		if c.code == exitInterrupted && signal.Ignored(syscall.SIGHUP) {
			t.Skip("the test itself runs under nohup")
		}
		server := redis.NewClient(&redis.Options{Addr: testbed.Redis(t, testbed.Own()).Addr()})
		defer server.Close()
		keys := func() []string {
			keys, err := server.Keys(t.Context(), "*").Result()
			expect.NoError(t, err)
			return keys
		}
		reader, writer, err := os.Pipe()
		expect.NoError(t, err)
		defer reader.Close()
		defer writer.Close()

		r := newRun(t, "")
		r.Args = append([]string{r.Path}, strings.Fields(c.args+" -server=redis://"+server.Options().Addr)...)
		r.Stderr = writer
		if c.code == exitOK {
			r.Path, r.Args = "/usr/bin/env", append([]string{"env", "nohup"}, r.Args...)
		}
		r.start()
		eventually(t, "it writes test data", func() bool { return len(keys()) > 0 })
		if c.code == exitClosedPipe {
			reader.Close()
		} else {
			r.Process.Signal(syscall.SIGHUP)
		}
		r.exits(c.code, anything)
		if left := keys(); len(left) > 0 {
			t.Errorf("%d keys are left, such as %s", len(left), left[0])
		}
	})
}

func TestOutputIntoAClosedPipe(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	reader, writer, err := os.Pipe()
	expect.NoError(t, err)
	defer writer.Close()
	reader.Close()
	dir := t.TempDir()
	const killed = -1
	for args, code := range map[string]int{
		"check": exitClosedPipe, "bench -quiet -backends=memory -workloads=reentry -out=" + dir: exitClosedPipe, "list -json": killed,
	} {
		r := newRun(t, redisURL(t))
		r.Args, r.Stdout = append([]string{r.Path}, strings.Fields(args)...), writer
		r.start().exits(code, anything)
	}
	_, err = os.Stat(filepath.Join(dir, "report.json"))
	expect.NoError(t, err)
}
