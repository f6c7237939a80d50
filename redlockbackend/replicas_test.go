package redlockbackend

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
)

func TestOnlyPrimaryAnswers(t *testing.T) {
	t.Parallel()
	s := testbed.RedisNodes(t, 3, testbed.Own())
	r := open(t, s, testbed.Addrs(s), nil, noRetries)
	r.warmUp()
	redistest.OnlyPrimaryAnswers(t, r.backend, r.raw...)
}

func TestWarnsOfNodeWithReplica(t *testing.T) {
	t.Parallel()
	primary, _ := testbed.RedisPair(t)
	s := append([]*testbed.Server{primary}, testbed.RedisNodes(t, 3)[1:]...)
	r := open(t, s, testbed.Addrs(s), &Options{Quarantine: time.Hour})
	if err := r.check(); err != nil {
		t.Fatal(err)
	}
	if text := fmt.Sprint(r.warnings); len(r.warnings) != 1 || !strings.Contains(text, primary.Addr()) || !strings.Contains(text, "no quarantine") {
		t.Errorf("the Client's warnings are %q", r.warnings)
	}
	findings := r.Audit(t.Context(), time.Minute)
	if !slices.ContainsFunc(findings, func(f admin.Finding) bool { return f.Topic == "replicas" && f.Level == admin.Warning }) {
		t.Errorf("no warning of the replica in %v", findings)
	}
}
