package main

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestBenchRefusesServer(t *testing.T) {
	t.Parallel()
	const url = "redis://user:open-sesame@127.0.0.1:1"
	for _, c := range []struct {
		args string
		code int
		says string
	}{
		{"-server URL", exitError, "redis://127.0.0.1:1: "},
		{"--server=URL?wings=2", exitUsage, "unknown parameter"},
		{"-server URL -workloads failover", exitUsage, "kills servers"},
		{"-server URL URL", exitUsage, "must follow -server"},
		{"-backends URL", exitUsage, "must follow -server"},
	} {
		dir := t.TempDir()
		code, out, errs := program(t.Context(), append([]string{"bench", "-out", dir}, strings.Fields(strings.ReplaceAll(c.args, "URL", url))...)...)
		files, _ := os.ReadDir(dir)
		if code != c.code || out != "" || len(files) > 0 || !strings.Contains(errs, c.says) || strings.Count(errs, "\n") != 1 || strings.Contains(errs, "sesame") {
			t.Errorf("%s: exit %d, want %d and one line with %q; %d files\n%s%s", c.args, code, c.code, c.says, len(files), out, errs)
		}
	}
}

// The limit depends on the backend, and the others are still measured. So this is no usage error.
func TestBenchWithTooShortTTL(t *testing.T) {
	t.Parallel()
	code, _, errs := program(t.Context(), "bench", "-out=", "-workloads=reentry", "-backends=memory", "-ttl=1ms")
	if code != exitError || !strings.Contains(errs, "at least 10ms") || strings.Contains(errs, "do not respond") {
		t.Errorf("exit %d\n%s", code, errs)
	}
}

func TestBenchWithMemoryURL(t *testing.T) {
	t.Parallel()
	if code, _, errs := program(t.Context(), "bench", "-out=", "-workloads=reentry", "-server=memory://"); code != exitOK {
		t.Errorf("exit %d\n%s", code, errs)
	}
}

func TestBenchInterruptedWithABrokenPipe(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	reader, writer := io.Pipe()
	reader.Close()
	dir := t.TempDir()
	code := run(ctx, env{stdout: writer, stderr: writer}, []string{"bench", "-backends", "memory", "-out", dir})
	if _, err := os.Stat(filepath.Join(dir, "report.json")); err != nil || code != exitInterrupted {
		t.Errorf("exit %d, %v; want %d and a report", code, err, exitInterrupted)
	}
}
