package redisaudit

import (
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/replytest"
)

var (
	off       = quarantine.Policy{}
	byDefault = quarantine.Policy{Length: quarantine.Default}
)

func chosen(length time.Duration) quarantine.Policy {
	return quarantine.Policy{Length: length, Chosen: true}
}

func TestAuditNodeTimeout(t *testing.T) {
	t.Parallel()
	const s = time.Second
	for _, c := range []struct {
		timeout time.Duration
		terms   terms
		fix     string // empty if there is no need for one
	}{
		{15 * s, terms{30 * s, byDefault}, "5000` on all nodes; or put `ttl=46s&quarantine=1m6s` in the URL of all clients"},
		{15 * s, terms{time.Hour, byDefault}, "`ttl=46s&quarantine=1m6s`"},
		{15 * s, terms{46 * s, chosen(66 * s)}, ""},
		{15 * s, terms{30 * s, chosen(120 * s)}, "`ttl=46s&quarantine=2m0s`"},
		{15 * s, terms{30 * s, off}, "`ttl=46s`"},
		{15 * s, terms{46 * s, off}, ""},
		{60 * s, terms{30 * s, byDefault}, "`ttl=2m48s&quarantine=3m48s`"},
		{5 * s, terms{12 * s, byDefault}, "timeout 2533` on all nodes; or put `ttl=19s`"},
		{2533 * time.Millisecond, terms{12 * s, byDefault}, ""},
	} {
		if f := nodeTimeout.audit(c.timeout, c.terms); (f.Level == admin.OK) != (c.fix == "") || !strings.Contains(f.Fix, c.fix) {
			t.Errorf("%v with %+v: %+v, want the fix %q", c.timeout, c.terms, f, c.fix)
		}
	}
}

func TestAuditLostWrites(t *testing.T) {
	t.Parallel()
	for policy, want := range map[quarantine.Policy]admin.Level{byDefault: admin.OK, chosen(45 * time.Second): admin.Note, chosen(30 * time.Second): admin.Warning} {
		var a Auditor
		a.Quarantine = policy
		if f := a.auditLostWrites(deployment{replicas: 1}, terms{30 * time.Second, policy}); f.Level != want {
			t.Errorf("with %+v: %+v, want %s", policy, f, want)
		}
	}
}

func TestAuditFailoverWithReplicaAck(t *testing.T) {
	t.Parallel()
	var a Auditor
	a.ReplicaAck = 1
	long := terms{ttl: time.Minute}
	for replicas, want := range map[int]admin.Level{1: admin.Note, 2: admin.OK} {
		dep := deployment{replicas: replicas}
		a.auditFailover(&dep, long, []admin.Finding{nodeTimeout.audit(time.Second, long)}, nil)
		if len(dep.findings) != 1 || dep.findings[0].Level != want {
			t.Errorf("%d replicas: %+v, want only one finding, %s", replicas, dep.findings, want)
		}
	}
}

func TestAuditNamesTheTTLOfJobs(t *testing.T) {
	t.Parallel()
	for given, want := range map[terms]string{
		{29 * time.Second, byDefault}:         "a TTL of 30s, or less with a shorter -grace",
		{30 * time.Second, byDefault}:         "outlast a failover",
		{time.Hour, chosen(26 * time.Second)}: "a TTL counts only up to the quarantine, which is 26s",
	} {
		if f := nodeTimeout.audit(2*time.Second, given); f.Level != admin.OK || !strings.HasSuffix(f.Text, want) {
			t.Errorf("with %+v: %+v, want %q", given, f, want)
		}
	}
}

// The fake stands for a Sentinel, since a real one cannot be made to describe a replica oddly.
func FuzzSentinelReplica(f *testing.F) {
	f.Add("slave", "100", "30000")
	f.Add("s_down,slave", "100", "5000")
	f.Add("slave", "0", "9223372036855")
	f.Add(replytest.Long, "", "-1")
	var replicas atomic.Pointer[string]
	sentinel := redistest.NewFakeServer(f, func(args []string) string {
		switch strings.ToLower(args[min(1, len(args)-1)]) {
		case "sentinels":
			return "*0\r\n"
		case "get-master-addr-by-name":
			return "*2\r\n" + redistest.Bulk("127.0.0.1") + redistest.Bulk("1")
		case "replicas":
			return *replicas.Load()
		}
		return "+OK\r\n"
	})
	f.Fuzz(func(t *testing.T, flags, priority, downAfter string) {
		replicas.Store(new("*1\r\n*6\r\n" + redistest.Bulk("flags") + redistest.Bulk(flags) + redistest.Bulk("slave-priority") + redistest.Bulk(priority) + redistest.Bulk("down-after-milliseconds") + redistest.Bulk(downAfter)))
		v, err := (&Auditor{Sentinels: new(serverurl.URL)}).askSentinel(t.Context(), sentinel.Addr(), "primary")
		if replytest.WantShort(t, err); err != nil {
			if !errors.Is(err, redisconn.ErrUnexpected) {
				t.Fatal(err)
			}
			return
		}
		up := !strings.Contains(","+flags+",", ",s_down,")
		if ms, err := strconv.ParseUint(downAfter, 10, 64); err != nil || ms != uint64(v.downAfter.Milliseconds()) || v.promotable != (up && priority != "0") {
			t.Errorf("%q, %q and %q were read as %#v", flags, priority, downAfter, v)
		}
	})
}
