package main

import (
	"context"
	"errors"
	"strings"
	"testing"

	"example.com/distlock/internal/admin/admintest"
	"example.com/distlock/internal/redisnode/redistest"
	"example.com/distlock/internal/testbed"
)

// An interrupter cancels a context when the first cases are done.
type interrupter struct{ cancel context.CancelFunc }

func (i interrupter) Write(line []byte) (int, error) {
	if strings.HasSuffix(string(line), "cases done\n") {
		i.cancel()
	}
	return len(line), nil
}

func TestConformanceInterrupted(t *testing.T) {
	t.Parallel()
	addr, prefix := testbed.Redis(t).Addr(), testbed.Name(t)
	server := "redis://" + addr + "?prefix=" + prefix
	u, err := parseServer(server)
	if err != nil {
		t.Fatal(err)
	}
	admintest.Harmless(t, server, redistest.Keys(t, prefix+"*", addr), func() {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		r, err := runConformance(ctx, u, interrupter{cancel})
		if !errors.Is(err, context.Canceled) || r.Passed == 0 || r.Passed == r.Planned || r.Failed > 0 {
			t.Errorf("%+v, %v", r, err)
		}
	})
}

func TestConformanceWithWrongPassword(t *testing.T) {
	t.Parallel()
	u, err := parseServer("redis://nobody:hunter2@" + testbed.Redis(t).Addr())
	if err != nil {
		t.Fatal(err)
	}
	var progress strings.Builder
	r, err := runConformance(t.Context(), u, &progress)
	if err == nil || !strings.Contains(err.Error(), "WRONGPASS") || strings.Contains(err.Error(), "hunter2") || strings.Contains(err.Error(), "\n") {
		t.Errorf("got %v, want one line about the password", err)
	}
	if r.Passed+r.Failed > 0 || progress.Len() > 0 {
		t.Errorf("cases have run: %+v\n%s", r, &progress)
	}
}
