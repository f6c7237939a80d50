package redisbackend

import (
	"strings"
	"testing"
	"time"

	"example.com/distlock/internal/lib/admin"
)

func TestAuditNodeTimeout(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		timeout, ttl time.Duration
		fix          string // empty if there is no need for one
	}{
		{15 * time.Second, 30 * time.Second, "5000` on all nodes; or put `ttl=39s` in the URL, and make any quarantine 9s longer"},
		{15 * time.Second, 39 * time.Second, ""},
		{5 * time.Second, 9 * time.Second, "timeout 2000`"},
		{2 * time.Second, 9 * time.Second, ""},
	} {
		if f := nodeTimeout.audit(c.timeout, c.ttl); (f.Level == admin.OK) != (c.fix == "") || !strings.Contains(f.Fix, c.fix) {
			t.Errorf("%v with a TTL of %v: %+v, want the fix %q", c.timeout, c.ttl, f, c.fix)
		}
	}
}

func TestAuditFailoverWithReplicaAck(t *testing.T) {
	t.Parallel()
	var d redisDriver
	d.opt.ReplicaAck.N = 1
	for replicas, want := range map[int]admin.Level{1: admin.Note, 2: admin.OK} {
		dep := deployment{replicas: replicas}
		d.auditFailover(&dep, time.Minute, []admin.Finding{nodeTimeout.audit(time.Second, time.Minute)}, nil)
		if len(dep.findings) != 1 || dep.findings[0].Level != want {
			t.Errorf("%d replicas: %+v, want only one finding, %s", replicas, dep.findings, want)
		}
	}
}

func TestAuditNamesTheTTLOfJobs(t *testing.T) {
	t.Parallel()
	for ttl, want := range map[time.Duration]string{26 * time.Second: "a TTL of 27s", 27 * time.Second: "outlast a failover"} {
		if f := nodeTimeout.audit(2*time.Second, ttl); f.Level != admin.OK || !strings.HasSuffix(f.Text, want) {
			t.Errorf("with a TTL of %v: %+v, want %q", ttl, f, want)
		}
	}
}
