package workload

import (
	"context"
	"fmt"
	"runtime"
	"time"
)

// During a load, the CPU time of other programs cannot be told from that of servers in a virtual machine, or of the
// engine's port forwarder. But all that belongs to the benchmark becomes idle when its clients rest.
const (
	restInterval = 3 * time.Second
	restLimit    = 3 * time.Second // a JVM goes on compiling for a moment after a load
)

// rest waits until the machine is quiet, unless it was so a short time ago. If the machine stays busy, the report
// says that the run was disturbed, and there are no more rests. Call it only while no workload runs.
func (r *runner) rest(ctx context.Context) {
	if r.busyCores == nil || time.Since(r.rested) < restInterval || r.report.Setup.Disturbed != "" {
		return
	}
	cores := runtime.NumCPU()
	quiet := max(0.75, float64(cores)/4) // a desktop needs some, and so does ZooKeeper's cleanup
	began, least := time.Now(), r.busyCores()
	for least > quiet && ctx.Err() == nil {
		if time.Since(began) >= restLimit {
			r.report.Setup.Disturbed = fmt.Sprintf("This run was disturbed: %.1f of %d cores stayed busy while it rested. Repeat it on an idle machine.", least, cores)
			return
		}
		least = min(least, r.busyCores())
	}
	r.rested = time.Now()
}
