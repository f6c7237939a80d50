package zkbackend

import (
	"strings"
	"testing"
	"time"

	tools "example.com/distlock/internal/lib/admin" // the tests have a function called admin
)

func TestAuditLevels(t *testing.T) {
	t.Parallel()
	const second, tick = time.Second, 2 * time.Second
	grants := func(d time.Duration) *member {
		return &member{granted: d, conf: map[string]string{"syncLimit": "5"}}
	}
	mute := &member{granted: 30 * second}
	for level, findings := range map[tools.Level][]tools.Finding{
		tools.OK:      {grants(28 * second).frozenLeader(tick), mute.sessionTimeout(30*second, 0)},
		tools.Note:    {grants(4*second).sessionTimeout(second, tick)},
		tools.Unknown: {mute.version(), mute.frozenLeader(0), mute.connections(), auditEnsemble([]*member{mute}, 0)[0]},
		tools.Warning: {
			grants(27 * second).frozenLeader(tick), grants(3*second).sessionTimeout(3*second, tick),
			auditSameTimeouts([]*member{mute, grants(20 * second)})[0],
		},
		tools.Failure: {auditEnsemble([]*member{mute, {foreign: true}}, 0)[0]},
	} {
		for _, f := range findings {
			if f.Level != level {
				t.Errorf("%+v, want the level %s", f, level)
			}
		}
	}
}

func TestAuditIgnoresOtherFamily(t *testing.T) {
	t.Parallel()
	members := []*member{nil, {address: address{"zk", "10.0.0.2:2181"}}}
	for addr, want := range map[address]bool{{"zk", "[::2]:2181"}: true, {"zk", "10.0.0.1:2181"}: false, {"other", "[::2]:2181"}: false} {
		if got := otherFamily(addr, members); got != want {
			t.Errorf("%v: %t, want %t", addr, got, want)
		}
	}
}

func TestAuditNamesTheTTLOfJobs(t *testing.T) {
	t.Parallel()
	m := &member{granted: 30 * time.Second, conf: map[string]string{"syncLimit": "5"}}
	if f := m.frozenLeader(2 * time.Second); !strings.HasSuffix(f.Text, "a TTL of 1m24s") {
		t.Errorf("with the usual settings: %+v", f)
	}
}

func TestAuditNamesVersionsThatHideNodes(t *testing.T) {
	t.Parallel()
	for want, versions := range [][]string{{"3.5.10", "3.7.2", "3.8.4", "3.9.0", "3.9.3"}, {"3.8.5", "3.8.10", "3.9.4", "3.10.0", "4.0.0", ""}} {
		for _, version := range versions {
			m := &member{srvr: map[string]string{"Zookeeper version": version + "-abc, built on 2025-01-01"}}
			if got := m.hiddenNodes(); len(got) != want {
				t.Errorf("%q: %+v, want %d findings", version, got, want)
			}
		}
	}
}
