package tools

import (
	"context"
	"fmt"
	"io"
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock/internal/admin"
	"example.com/distlock/zkbackend/internal/conn"
)

func TestAuditLevels(t *testing.T) {
	t.Parallel()
	const second, tick = time.Second, 2 * time.Second
	grants := func(d time.Duration) *member {
		return &member{granted: d, conf: map[string]string{"syncLimit": "5"}}
	}
	mute := &member{granted: 30 * second}
	for level, findings := range map[admin.Level][]admin.Finding{
		admin.OK:      {grants(35 * second).frozenLeader(tick), mute.sessionTimeout(30*second, 0)},
		admin.Note:    {grants(4*second).sessionTimeout(second, tick)},
		admin.Unknown: {mute.version(), mute.frozenLeader(0), mute.connections(), auditEnsemble([]*member{mute}, 0)[0]},
		admin.Warning: {
			grants(34 * second).frozenLeader(tick), grants(3*second).sessionTimeout(3*second, tick),
			auditSameTimeouts([]*member{mute, grants(20 * second)})[0],
		},
		admin.Failure: {auditEnsemble([]*member{mute, {foreign: true}}, 0)[0]},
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
	at := func(host, hostPort string) conn.Address { return conn.Address{Host: host, HostPort: hostPort} }
	members := []*member{nil, {Address: at("zk", "10.0.0.2:2181")}}
	for addr, want := range map[conn.Address]bool{at("zk", "[::2]:2181"): true, at("zk", "10.0.0.1:2181"): false, at("other", "[::2]:2181"): false} {
		if got := otherFamily(addr, members); got != want {
			t.Errorf("%v: %t, want %t", addr, got, want)
		}
	}
}

func TestAuditNamesTheTTLOfJobs(t *testing.T) {
	t.Parallel()
	m := &member{granted: 40 * time.Second, conf: map[string]string{"syncLimit": "5"}}
	if f := m.frozenLeader(2 * time.Second); !strings.HasSuffix(f.Text, "a TTL of 1m24s, or less with a shorter -grace") {
		t.Errorf("with the usual settings: %+v", f)
	}
}

func TestAuditNamesTheLargestDirectory(t *testing.T) {
	t.Parallel()
	full := &member{conf: map[string]string{"dataDirSize": "7000000", "dataLogSize": "35000000000"}}
	if f := auditPurging([]*member{full, {}}); f.Level != admin.Unknown || !strings.HasSuffix(f.Text, " 35000 MB") {
		t.Errorf("with conf: %+v", f)
	}
	if f := auditPurging([]*member{{}}); strings.Contains(f.Text, "MB") {
		t.Errorf("without conf: %+v", f)
	}
}

// An audit takes no setting from a line that is cut short, and repeats little of a reply.
func FuzzFourLetterWords(f *testing.F) {
	f.Add("Zookeeper version: 3.9.3-c26634f, built on 2024-10-17 23:21 UTC\nMode: leader\n",
		"tickTime=2000\nmaxClientCnxns=60\nsyncLimit=5\nmembership: \nserver.1=a:2888:3888:participant\nserver.2=b:2888:3888:observer\n")
	f.Add("srvr is not executed because it is not in the whitelist.\n", "tickTime=2000\nsyncLimit=1")
	f.Add("Zookeeper version: "+strings.Repeat("9", 5000)+"\n", "tickTime=1048575\nsyncLimit=1048575\n")
	f.Add("Mode: follower\n", "tickTime=9223372036854\nsyncLimit=-1\nmaxClientCnxns=-1\n")
	f.Add("", "tickTime=1000\nsyncLimit=2\n") // the finding names a flag
	negativeNumber := regexp.MustCompile(` -\d`)
	f.Fuzz(func(t *testing.T, srvr, conf string) {
		audit := func(srvr, conf string) []admin.Finding {
			ask := func(reply, separator string) map[string]string {
				e := conn.NewEnsemble(conn.Config{Dial: func(context.Context, string, string) (net.Conn, error) {
					client, server := net.Pipe()
					go func() {
						defer server.Close()
						io.CopyN(io.Discard, server, 4)
						io.WriteString(server, reply)
					}()
					return client, nil
				}})
				return Auditor{Ensemble: e}.command(t.Context(), conn.Address{}, "word", separator)
			}
			m := &member{granted: 40 * time.Second, srvr: ask(srvr, ": "), conf: ask(conf, "=")}
			return slices.Concat([]admin.Finding{m.version()}, m.settings(m.granted), auditEnsemble([]*member{m}, 0))
		}
		wholeLines := func(s string) string { return s[:strings.LastIndexByte(s, '\n')+1] }
		findings := audit(srvr, conf)
		if want := audit(wholeLines(srvr), wholeLines(conf)); fmt.Sprint(findings) != fmt.Sprint(want) {
			t.Errorf("findings %v, but %v without the incomplete lines", findings, want)
		}
		for _, finding := range findings {
			negative := finding.Topic != "version" && negativeNumber.MatchString(finding.Text+finding.Fix)
			guessed := finding.Topic == "failover" && finding.Level == admin.OK && !(strings.Contains(conf, "syncLimit=") && strings.Contains(conf, "tickTime="))
			if negative || guessed || len(finding.Text)+len(finding.Fix) > 500 {
				t.Errorf("%+v", finding)
			}
		}
	})
}
