package redistools

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/replytest"
)

func TestAudit(t *testing.T) {
	t.Parallel()
	at := func(low, high time.Duration) *Server { return &Server{clock: &clockReading{low, high}} }
	for want, servers := range map[string][]*Server{
		"version ok [] Valkey 8.1.1": {{info: redisnode.Info{"redis_version": "7.2.4", "valkey_version": "8.1.1"}}},
		"version failure":            {{info: redisnode.Info{"redis_version": "5.0.14"}}},
		"version note":               {{info: redisnode.Info{"redis_version": "6.0.16"}}},
		"remove `quarantine=0`":      {{info: redisnode.Info{"aof_enabled": "0"}}},
		"eviction note":              {{info: redisnode.Info{"maxmemory_policy": "allkeys-lru", "maxmemory": "0"}}},
		"memory warning":             {{info: redisnode.Info{"maxmemory_policy": "noeviction", "maxmemory": "100", "used_memory": "91"}}},
		"persistence unknown":        {{config: map[string]string{"appendfsync": "always"}}},
		"persistence warning":        {{info: redisnode.Info{"aof_enabled": "1"}, config: map[string]string{"appendfsync": "always", "no-appendfsync-on-rewrite": "yes"}}},
		"clocks warning":             {at(0, 0), at(2*time.Second, 2*time.Second)},
		"clocks ok":                  {at(0, 0), at(0, 3*time.Second)}, // a slow reply
		"clocks unknown":             {at(0, 0), {}},
	} {
		if got := fmt.Sprint(Audit(servers, quarantine.Policy{})); !strings.Contains(got, want) {
			t.Errorf("no %q in %s", want, got)
		}
	}
}

func TestAuditWithQuarantine(t *testing.T) {
	t.Parallel()
	on := quarantine.Policy{Length: quarantine.Default}
	server := func(policy string, limits Limits) *Server {
		info := redisnode.Info{"redis_version": "6.0.16", "run_id": "1", "aof_enabled": "0", "maxmemory": "100", "maxmemory_policy": policy}
		return &Server{info: info, Limits: limits}
	}
	withoutInfo := &Server{config: map[string]string{"appendfsync": "everysec"}}
	for _, c := range []struct {
		server *Server
		q      quarantine.Policy
		want   string // the topic and level of a finding
		fix    string
		warns  bool
	}{
		{server("noeviction", Limits{}), on, "persistence note", "appendonly yes", false},
		{server("noeviction", Limits{Bare: true}), on, "eviction ok", "", false},
		{server("volatile-lru", Limits{}), on, "eviction ok", "", false},
		{server("volatile-lru", Limits{Blind: true}), on, "quarantine note", "", false},
		{server("volatile-lru", Limits{Bare: true}), on, "eviction warning", "+hset", true},
		{server("volatile-lru", Limits{}), quarantine.Policy{}, "eviction warning", "quarantine=0", true},
		{server("allkeys-lru", Limits{}), on, "eviction warning", "volatile-lru", true},
		{withoutInfo, quarantine.Policy{}, "persistence warning", "quarantine=0", true},
	} {
		findings := Audit([]*Server{c.server}, c.q)
		found := slices.ContainsFunc(findings, func(f admin.Finding) bool {
			return f.Topic+" "+string(f.Level) == c.want && strings.Contains(f.Fix, c.fix)
		})
		if warns := slices.ContainsFunc(findings, func(f admin.Finding) bool { return f.Level == admin.Warning }); !found || warns != c.warns {
			t.Errorf("%+v, %+v: got %v, want %q with the fix %q, and a warning: %t", *c.server, c.q, findings, c.want, c.fix, c.warns)
		}
	}
}

// Debian lacks most of these versions, so these are only the fields by which they differ.
func TestFlaws(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		info redisnode.Info
		want string // in the warning; empty for none
	}{
		{redisnode.Info{"redis_version": "6.2.6", "min_slaves_good_slaves": "2"}, "scripts ignore"},
		{redisnode.Info{"redis_version": "7.0.15", "slave_read_only": "0"}, "replica-read-only"},
		{redisnode.Info{"redis_version": "6.0.16", "min_slaves_good_slaves": "2"}, "scripts ignore"},
		{redisnode.Info{"redis_version": "6.0.17", "min_slaves_good_slaves": "2"}, ""},
		{redisnode.Info{"redis_version": "6.0.16"}, ""},
		{redisnode.Info{"redis_version": "6.2.6"}, ""},
		{redisnode.Info{"redis_version": "6.2.7", "min_slaves_good_slaves": "2"}, ""},
		{redisnode.Info{"redis_version": "6.2.14", "min_slaves_good_slaves": "2"}, ""},
	} {
		report, err := test.info.Check(nil)
		if err != nil || (len(report.Warnings) == 0) != (test.want == "") || !strings.Contains(fmt.Sprint(report.Warnings), test.want) {
			t.Errorf("%v: the Client gets %q, %v; want %q", test.info, report.Warnings, err, test.want)
		}
		audit := fmt.Sprint(Audit([]*Server{{info: test.info}}, quarantine.Policy{}))
		if strings.Contains(audit, "warning") != (test.want != "") || !strings.Contains(audit, test.want) {
			t.Errorf("%v: the audit is %s; want %q", test.info, audit, test.want)
		}
	}
}

// An audit says "ok" only if the server has said so.
func FuzzAudit(f *testing.F) {
	f.Add("redis_version:7.0.15\r\nmaxmemory_policy:noeviction\r\naof_enabled:1\r\nconnected_slaves:0\r\n", "always", "10")
	f.Add("aof_enabled:1\nmaxmemory_policy:allkeys-lru\nmin_slaves_good_slaves:1", "everysec", "-1")
	f.Add("valkey_version:"+replytest.Long+"\nmaxmemory_policy:"+replytest.Long, replytest.Long, "9223372037")
	f.Add("redis_version:5.0."+replytest.Long+"\nconnected_slaves:-1", "", "")
	f.Fuzz(func(t *testing.T, text, fsync, number string) {
		field, err := redisnode.ParseInfo(text)
		replytest.WantShort(t, err)
		s := &Server{info: field, config: map[string]string{"appendfsync": fsync, "min-replicas-to-write": number, "min-replicas-max-lag": number}}
		said := map[string]bool{
			"version":     strings.Contains(text, "_version:"),
			"eviction":    strings.Contains(text, "maxmemory_policy:noeviction"),
			"persistence": strings.Contains(text, "aof_enabled:1") && fsync == "always",
		}
		for _, finding := range Audit([]*Server{s}, quarantine.Policy{}) {
			if replytest.WantShort(t, errors.New(finding.Text)); finding.Level == admin.OK && !said[finding.Topic] {
				t.Errorf("%+v", finding)
			}
		}
		if lag, known := s.Duration("min-replicas-max-lag", time.Second); known && strings.TrimLeft(fmt.Sprint(int64(lag/time.Second)), "0") != strings.TrimLeft(number, "0") {
			t.Errorf("%q seconds were read as %v", number, lag)
		}
		if n, known := s.Replicas(); known && n < 0 {
			t.Errorf("%d replicas", n)
		}
	})
}
