//go:build linux || darwin

package main

import (
	"flag"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
)

var baseline = flag.String("baseline", "", "`file` of another build of distlock, for BenchmarkRun to compare with")

// BenchmarkRun reports the median time of an uncontended "distlock run job -- true". It runs the
// builds in turns, so that both see the same machine.
func BenchmarkRun(b *testing.B) {
	builds := map[string]string{"ms": filepath.Join(b.TempDir(), "distlock")}
	if out, err := exec.Command("go", "build", "-o", builds["ms"], ".").CombinedOutput(); err != nil {
		b.Fatalf("%v\n%s", err, out)
	}
	if *baseline != "" {
		builds["baseline-ms"] = *baseline
	}
	server, name := "redis://"+testbed.Redis(b).Addr(), testbed.Name(b)
	times := map[string][]time.Duration{}
	for b.Loop() {
		for unit, file := range builds {
			start := time.Now()
			if out, err := exec.Command(file, "run", "-v", "-server", server, name, "--", "true").CombinedOutput(); err != nil || len(out) > 0 {
				b.Fatalf("%s: %v\n%s", file, err, out)
			}
			times[unit] = append(times[unit], time.Since(start))
		}
	}
	b.ReportMetric(0, "ns/op") // it would be the sum of the builds
	for unit, t := range times {
		slices.Sort(t)
		b.ReportMetric(t[len(t)/2].Seconds()*1000, unit)
	}
}
