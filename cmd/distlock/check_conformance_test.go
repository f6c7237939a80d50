//go:build linux || darwin

package main

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

// An interrupter cancels a context when the first cases are done.
type interrupter struct {
	strings.Builder
	cancel context.CancelFunc
}

func (i *interrupter) Write(line []byte) (int, error) {
	if strings.HasSuffix(string(line), "cases done\n") {
		i.cancel()
	}
	return i.Builder.Write(line)
}

func TestConformanceInterrupted(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	addr, prefix := testbed.Redis(t).Addr(), testbed.Name(t)
	server := "redis://" + addr + "?prefix=" + prefix
	backendtest.Harmless(t, server, redistest.Keys(t, prefix+"*", addr), func() {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		progress := interrupter{cancel: cancel}
		code := run(ctx, env{stdout: io.Discard, stderr: &progress}, []string{"check", "-conformance", "-server", server})
		if said := progress.String(); code != exitInterrupted || strings.Count(said, "cases done") > 9 || strings.Contains(said, "failed") {
			t.Errorf("exit %d\n%s", code, said)
		}
	})
}

// A failed case is a finding that makes the server unusable.
func TestConformanceFailure(t *testing.T) {
	defer func(f func(context.Context, *serverurl.URL, func(admin.ConformanceReport)) (admin.ConformanceReport, error)) {
		admin.RunConformance = f
	}(admin.RunConformance)
	admin.RunConformance = func(context.Context, *serverurl.URL, func(admin.ConformanceReport)) (admin.ConformanceReport, error) {
		return admin.ConformanceReport{Passed: 1, Failed: 1, Failures: []admin.FailedCase{{Name: "a/b", Rule: "One holder.", Message: "two\n\x1b[2J"}}}, nil
	}
	operator(t, ownURL(t, redisURL(t))+"&quarantine=0")(exitError, `FAILURE  conformance  a/b: One holder. Seen: two \x1b[2J`, "check", "-conformance")

	// Others may take the free connections during the run.
	const full = "FATAL: sorry, too many clients already (SQLSTATE 53300)"
	admin.RunConformance = func(context.Context, *serverurl.URL, func(admin.ConformanceReport)) (admin.ConformanceReport, error) {
		return admin.ConformanceReport{Failed: 1, Failures: []admin.FailedCase{{Name: "a/b", Message: full}}}, errors.New(full)
	}
	for _, f := range checkConformance(t.Context(), nil, io.Discard) {
		if f.Level != admin.Warning {
			t.Errorf("a full server is blamed: %v", f)
		}
	}
	durable := testbed.Redis(t, testbed.Own(), testbed.Durable())
	operator(t, "redis://"+durable.Addr()+"?quarantine=0")(exitDangerous, "No fault found", "check", "-conformance")
}
