package workload

import (
	"path/filepath"
	"strings"
	"testing"

	"example.com/distlock/bench/internal/claims"
	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/results/resultstest"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/bench/internal/target/targettest"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

func TestPublishedPortsLeaveOutDistantClusters(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r, s := quick(t, targettest.Serve(t, "etcd"), "alone")
	r.servers = &target.Servers{Provider: "none, since no server may start"}
	r.report.Setup.Published, s.Cluster = true, &testbed.Cluster{}
	r.round(t.Context(), s, 0)
	r.distance(t.Context(), s)
	c := resultstest.CellOf(t, claims.Compare([]*results.Result{s.res}, 2), "acquire latency", "etcd")
	if c.Verdict != results.NotMeasured || c.Reason != errNoMemberDelay.Error() || !strings.Contains(c.Figure, " / – / – ms") {
		t.Errorf("%+v", c)
	}
	if len(s.res.Failures()) > 0 || len(r.report.Setup.LeftOut) != 1 {
		t.Errorf("failures: %q; left out: %q", s.res.Failures(), r.report.Setup.LeftOut)
	}
}

func TestUnknownCostsHaveAReason(t *testing.T) {
	r, _ := quick(t, target.InMemory())
	for range 2 {
		r.noteUnknownCosts([]*testbed.Server{{}}) // it has no PID
	}
	if got := r.report.Setup.LeftOut; len(got) != 1 || !strings.Contains(got[0].Figures, "CPU time") {
		t.Errorf("left out: %q", got)
	}
}

func TestFsyncIsThatOfTheServersDisk(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
	if _, err := testbed.DiskDir(); err != nil {
		t.Skip(err)
	}
	for _, published := range []bool{false, true} {
		r, _ := quick(t, target.InMemory())
		s := &r.report.Setup
		s.Provider, s.Published = "containers", published
		if r.measureFsync(); (s.Fsync == 0) != published || (len(s.LeftOut) > 0) != published {
			t.Errorf("%s: fsync takes %v; left out: %q", s.Servers(), s.Fsync, s.LeftOut)
		}
	}
}
