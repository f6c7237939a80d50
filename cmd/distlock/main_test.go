package main

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"example.com/distlock/internal/test/tier"
)

// program runs the program with args.
func program(ctx context.Context, args ...string) (code int, stdout, stderr string) {
	var out, errs bytes.Buffer
	code = run(ctx, env{strings.NewReader(""), &out, &errs}, args)
	return code, out.String(), errs.String()
}

func TestBench(t *testing.T) {
	tier.Slow(t)
	dir := filepath.Join(t.TempDir(), "results")
	code, out, errs := program(t.Context(), "bench", "-backends", "memory", "-duration", "100ms", "-warmup", "1ms", "-out", dir)
	if code != exitOK || !strings.Contains(out, "acquire latency") || !strings.Contains(errs, "] memory: warm up") {
		t.Errorf("exit %d\n%s\n%s", code, out, errs)
	}
	md, err := os.ReadFile(filepath.Join(dir, "report.md"))
	if err != nil || !strings.HasPrefix(string(md), "# ") {
		t.Errorf("report.md: %v\n%s", err, md)
	}
	js, err := os.ReadFile(filepath.Join(dir, "report.json"))
	if err != nil || !json.Valid(js) {
		t.Errorf("report.json: %v\n%s", err, js)
	}
}

func TestBenchJSON(t *testing.T) {
	tier.Slow(t)
	code, out, errs := program(t.Context(), "bench", "-backends", "memory", "-workloads", "alone", "-duration", "100ms", "-warmup", "1ms", "-json", "-quiet", "-out", "")
	if code != exitOK || !json.Valid([]byte(out)) || errs != "" {
		t.Errorf("exit %d\n%s\n%s", code, out, errs)
	}
}

func TestBenchFull(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: measures in real time")
	}
	for flag, want := range map[string]bool{"-full": true, "-full=false": false} {
		code, out, errs := program(t.Context(), "bench", "-backends", " Memory, memory", "-workloads", "reentry", "-out", "", flag)
		if code != exitOK || strings.Contains(out, "fencing token") != want {
			t.Errorf("%s: exit %d\n%s\n%s", flag, code, out, errs)
		}
	}
}

func TestBenchInterrupted(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: measures in real time")
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	dir := t.TempDir()
	program(t.Context(), "bench", "-backends", "memory", "-workloads", "reentry", "-out", dir)
	complete, _ := os.ReadFile(filepath.Join(dir, "report.json"))
	for range 2 {
		code, out, _ := program(ctx, "bench", "-backends", "memory", "-out", dir)
		if code != exitInterrupted || !strings.Contains(out, "Interrupted") {
			t.Errorf("exit %d\n%s", code, out)
		}
	}
	if kept, err := os.ReadFile(filepath.Join(dir, "earlier.json")); err != nil || !bytes.Equal(kept, complete) {
		t.Errorf("the complete report is gone: %v", err)
	}
	if _, err := os.Stat(filepath.Join(dir, "report.json")); err != nil {
		t.Error(err)
	}
}

// A mistake in a script can put a long name where a command or a flag belongs.
func TestLongArgument(t *testing.T) {
	name := strings.Repeat("n", 513)
	for _, c := range []struct{ args, says string }{
		{"NAME -- true", "unknown command"},
		{"run -NAME -- true", "not defined"},
		{"run -wait NAME -- true", "for flag -wait"},
		{"bench NAME", "unexpected argument"},
	} {
		code, _, errs := program(t.Context(), strings.Fields(strings.ReplaceAll(c.args, "NAME", name))...)
		if code != exitUsage || !strings.Contains(errs, c.says) || strings.Contains(errs, name) {
			t.Errorf("%s: exit %d, want %d and %q without the whole name\n%s", c.args, code, exitUsage, c.says, errs)
		}
	}
}

func TestUsage(t *testing.T) {
	for _, c := range []struct {
		args []string
		code int
		says string
	}{
		{nil, exitOK, "bench"},
		{[]string{"help"}, exitOK, "bench"},
		{[]string{"bench", "-h"}, exitOK, "-backends"},
		{[]string{"help", "unlock"}, exitOK, "-token"},
		{[]string{"help", "urls"}, exitOK, "password_file"},
		{[]string{"--version"}, exitOK, "distlock "},
		{[]string{"version", "-json"}, exitOK, `"go":"go1.`},
		{[]string{"inspect"}, exitUsage, "the name is missing"},
		{[]string{"forget", "my", "job"}, exitUsage, "quote a name"},
		{[]string{"fly"}, exitUsage, `unknown command "fly"`},
		{[]string{"bench", "-wings"}, exitUsage, "-wings"},
		{[]string{"bench", "now"}, exitUsage, `unexpected argument "now"`},
		{[]string{"bench", "-backends", "abacus"}, exitUsage, "choose from redis"},
		{[]string{"bench", "-provider", "abacus", "-out", ""}, exitUsage, `unknown provider "abacus"`},
		{[]string{"bench", "-backends", ","}, exitUsage, "the list is empty"},
	} {
		code, out, errs := program(t.Context(), c.args...)
		if code != c.code || !strings.Contains(out+errs, c.says) {
			t.Errorf("%q: exit %d, want %d\n%s%s", c.args, code, c.code, out, errs)
		}
		if len(c.args) == 0 && strings.Contains(out, holdCommand) {
			t.Errorf("usage lists the hidden command:\n%s", out)
		}
	}
}
