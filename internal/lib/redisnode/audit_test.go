package redisnode

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestAudit(t *testing.T) {
	t.Parallel()
	at := func(low, high time.Duration) *Server { return &Server{clock: &clockReading{low, high}} }
	for want, servers := range map[string][]*Server{
		"version ok [] Valkey 8.1.1": {{info: info{"redis_version": "7.2.4", "valkey_version": "8.1.1"}}},
		"version failure":            {{info: info{"redis_version": "6.0.9"}}},
		"eviction note":              {{info: info{"maxmemory_policy": "allkeys-lru", "maxmemory": "0"}}},
		"memory warning":             {{info: info{"maxmemory_policy": "noeviction", "maxmemory": "100", "used_memory": "91"}}},
		"persistence unknown":        {{config: map[string]string{"appendfsync": "always"}}},
		"persistence warning":        {{info: info{"aof_enabled": "1"}, config: map[string]string{"appendfsync": "always", "no-appendfsync-on-rewrite": "yes"}}},
		"clocks warning":             {at(0, 0), at(2*time.Second, 2*time.Second)},
		"clocks ok":                  {at(0, 0), at(0, 3*time.Second)}, // a slow reply
		"clocks unknown":             {at(0, 0), {}},
	} {
		if got := fmt.Sprint(Audit(servers, 0, time.Minute)); !strings.Contains(got, want) {
			t.Errorf("no %q in %s", want, got)
		}
	}
}

// Debian has none of the first three servers, so these are only the fields by which they differ.
func TestFlaws(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		info info
		want string // in the warning; empty for none
	}{
		{info{"redis_version": "6.2.6", "min_slaves_good_slaves": "2"}, "6.2.7"},
		{info{"redis_version": "6.3.4", "role": "active-replica", "slave_read_only": "0"}, "KeyDB"},
		{info{"redis_version": "7.4.3", "garnet_version": "1.0.50"}, "Garnet"},
		{info{"redis_version": "7.0.15", "slave_read_only": "0"}, "replica-read-only"},
		{info{"redis_version": "6.2.6"}, ""},
		{info{"redis_version": "6.2.7", "min_slaves_good_slaves": "2"}, ""},
		{info{"redis_version": "6.2.14", "min_slaves_good_slaves": "2"}, ""},
	} {
		report, err := test.info.check(nil)
		if err != nil || (len(report.Warnings) == 0) != (test.want == "") || !strings.Contains(fmt.Sprint(report.Warnings), test.want) {
			t.Errorf("%v: the Client gets %q, %v; want %q", test.info, report.Warnings, err, test.want)
		}
		audit := fmt.Sprint(Audit([]*Server{{info: test.info}}, 0, time.Minute))
		if strings.Contains(audit, "warning") != (test.want != "") || !strings.Contains(audit, test.want) {
			t.Errorf("%v: the audit is %s; want %q", test.info, audit, test.want)
		}
	}
}
