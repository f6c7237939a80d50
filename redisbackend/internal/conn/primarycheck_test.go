package conn

import (
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"example.com/distlock/internal/serverurl"
)

// viewOf returns a Sentinel that has just named primary. Its peers' IDs are also their addresses.
func viewOf(primary string, peers ...string) *sentinel {
	s := &sentinel{Primary: primary, Peers: map[string]string{}, viewed: time.Now()}
	for _, id := range peers {
		s.Peers[id] = id
	}
	return s
}

func TestVoteIsForOnePrimary(t *testing.T) {
	p := sentinelPoll{known: map[string]*sentinel{"a": viewOf("old", "b", "c"), "b": viewOf("new", "a", "c"), "c": viewOf("new", "a", "b")}}
	p.known["c"].viewed = time.Now().Add(-time.Hour)
	if v := p.vote("old"); !v.at.IsZero() || v.naming != 1 || v.total != 3 {
		t.Errorf("the vote for the old primary is %+v, want 1 of 3", v)
	}
	if v := p.vote("new"); !v.at.Equal(p.known["c"].viewed) {
		t.Errorf("the vote for the new primary is %+v, want it as old as its older answer", v)
	}
}

func TestPollForgetsSentinelsThatAreGone(t *testing.T) {
	p := sentinelPoll{url: &serverurl.URL{Hosts: []string{"a"}}}
	p.known = map[string]*sentinel{"a": viewOf("p"), "b": viewOf("p", "a", "c"), "c": viewOf("p", "a", "b")}
	for _, addr := range []string{"b", "c"} {
		p.known[addr].err, p.known[addr].viewed = errors.New("gone"), time.Now().Add(-2*forgetAfter)
	}
	if p.forget(); len(p.known) != 1 || p.vote("p").at.IsZero() {
		t.Errorf("the poll knows %v, and the vote is %+v", slices.Collect(maps.Keys(p.known)), p.vote("p"))
	}
}

// go-redis can return to an old primary, if it turns to a Sentinel that has missed the failover.
func TestEvidenceIsForOnePrimary(t *testing.T) {
	current := "new:1"
	p := &primaryCheck{primary: func() string { return current }, patience: maxPatience}
	p.sentinels = sentinelPoll{url: new(serverurl.URL), known: map[string]*sentinel{"a": viewOf("new:1")}}
	p.sentinels.known["a"].Replicas = []string{"old:1"}
	p.record(sighting{current, time.Now()}, "role:master\r\nslave0:ip=old,port=1,state=online,offset=7,lag=0\r\n")
	if err := p.await(t.Context(), current); err != nil || p.due() {
		t.Fatalf("the new primary: %v, and a report is due: %t", err, p.due())
	}
	current = "old:1"
	if err := p.await(t.Context(), current); err == nil || !p.due() || p.vouched.Load().within(p.fresh(), current) {
		t.Errorf("the old primary: %v, and a report is due: %t", err, p.due())
	}
}

func TestReplicaLags(t *testing.T) {
	got := replicaLags("# Replication\r\nconnected_slaves:3\r\nslave0:ip=::1,port=1,state=online,offset=7,lag=12\r\n" +
		"slave1:ip=b,port=2,state=wait_bgsave,offset=0,lag=0\r\nslave2:ip=c,port=3,state=online,offset=7\r\n")
	if want := map[string]time.Duration{"[::1]:1": 13 * time.Second}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
