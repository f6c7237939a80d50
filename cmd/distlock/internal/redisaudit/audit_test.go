package redisaudit

import (
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock/internal/lib/admin"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/serverurl"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/replytest"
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
	var a Auditor
	a.ReplicaAck = 1
	for replicas, want := range map[int]admin.Level{1: admin.Note, 2: admin.OK} {
		dep := deployment{replicas: replicas}
		a.auditFailover(&dep, time.Minute, []admin.Finding{nodeTimeout.audit(time.Second, time.Minute)}, nil)
		if len(dep.findings) != 1 || dep.findings[0].Level != want {
			t.Errorf("%d replicas: %+v, want only one finding, %s", replicas, dep.findings, want)
		}
	}
}

func TestAuditNamesTheTTLOfJobs(t *testing.T) {
	t.Parallel()
	for ttl, want := range map[time.Duration]string{26 * time.Second: "a TTL of 27s, or less with a shorter -grace", 27 * time.Second: "outlast a failover"} {
		if f := nodeTimeout.audit(2*time.Second, ttl); f.Level != admin.OK || !strings.HasSuffix(f.Text, want) {
			t.Errorf("with a TTL of %v: %+v, want %q", ttl, f, want)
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
