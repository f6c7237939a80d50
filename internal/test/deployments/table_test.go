//go:build deployments

package deployments

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"text/tabwriter"
	"time"
)

// measurement describes one failover. A duration is 0 if the test has not got that far.
type measurement struct {
	deployment, version, failover string

	promotion    time.Duration // since the fault
	firstCall    time.Duration // since the promotion
	hotPause     time.Duration // the longest one after the promotion
	longestPause time.Duration // of the hot name, from the first step of the failover to the last
	failed       bool
}

// table collects the measurements of concurrent tests.
type table struct {
	mu    sync.Mutex
	lines []measurement
}

func (tb *table) add(t *testing.T, m *measurement) {
	tb.mu.Lock()
	defer tb.mu.Unlock()
	m.failed = t.Failed()
	tb.lines = append(tb.lines, *m)
}

func (tb *table) print() {
	if len(tb.lines) == 0 {
		return
	}
	seconds := func(d time.Duration) string {
		if d == 0 {
			return "-"
		}
		return fmt.Sprintf("%.2f s", d.Seconds())
	}
	slices.SortStableFunc(tb.lines, func(a, b measurement) int { return cmp.Compare(a.deployment, b.deployment) })
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "deployment\tserver\tfailover\tfault to promotion\tpromotion to first call\tpause of hot name after promotion\tlongest pause\tresult")
	for _, m := range tb.lines {
		result := "ok"
		if m.failed {
			result = "failed"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", m.deployment, m.version, m.failover,
			seconds(m.promotion), seconds(m.firstCall), seconds(m.hotPause), seconds(m.longestPause), result)
	}
	w.Flush()
}
