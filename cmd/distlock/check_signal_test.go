//go:build linux || darwin

package main

import (
	"os"
	"syscall"
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
)

func TestCheckAfterASignal(t *testing.T) {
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
