//go:build deployments && (linux || darwin)

package main

import (
	"fmt"
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
)

// The benchmark reaches a unix socket directly, and through the proxies that add a delay.
func TestRunDeployedBenchOnSocket(t *testing.T) {
	t.Parallel()
	plain, socket := socketServer(t)
	do := operator(t, "unix://:"+plain.Password()+"@"+socket)
	showsNoPassword(t, do(exitOK, "unix://"+socket, "bench", "-workloads", "distance", "-duration", "100ms", "-warmup", "1ms", "-out", ""))
}

// With the flags that docs/deploying/zookeeper.md gives, jobs outlast a frozen leader of an ensemble with the usual settings.
func TestRunDeployedFrozenLeader(t *testing.T) {
	t.Parallel()
	const jobs, ttl = 8, 40 * time.Second
	ensemble := testbed.ZooKeeper(t, 3, testbed.Own(), testbed.Direct(), testbed.ZooKeeperSample())
	server := "zookeeper://" + hostsOf(ensemble.Servers()...)

	// The fault must meet each job at another point between two heartbeats, and none with a new session,
	// whose deadline is further ahead.
	var runs []*running
	for i := range jobs {
		r := startRun(t, server, append([]string{"-grace", "1s", "-wait", "1m", fmt.Sprint("job", i)}, holding...)...)
		runs = append(runs, r)
		time.Sleep(ttl / 6 / jobs)
	}
	for _, r := range runs {
		r.ready()
	}
	time.Sleep(ttl / 2)

	leader := ensemble.Leader(t)
	leader.Pause(t)
	defer leader.Resume(t)
	time.Sleep(ttl) // all deadlines from before the fault pass
	for _, r := range runs {
		r.stdin.Close()
		r.exits(0, "")
	}
}
