//go:build deployments && linux

package deployments

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/torture"
)

var (
	tortureTime    = flag.Duration("torture", 0, "how long TestTorture runs on each backend")
	tortureSeed    = flag.Uint64("seed", 0, "chooses the faults of TestTorture; 0 means a new seed")
	tortureRowsRE  = flag.String("rows", "", "selects the deployments of TestTorture, by a regular expression")
	tortureResults = flag.String("results", filepath.Join(os.TempDir(), "distlock-torture"), "where a failed TestTorture keeps its history")
)

func init() { torture.WorkIfWorker() }

// tortureTTL is short, so that many leases end in a run. ZooKeeper's sample settings need more.
const tortureTTL = 3 * time.Second

// outlastingTTL lets held locks outlast a failover or an election.
const outlastingTTL = 8 * time.Second

// tortureRows add the faults and promises that the other rows lack. For a short run, choose
// redis-durable, redlock-quarantine and those that end in "partitions". They need no further programs, and have no
// default quarantine with its long pauses.
var tortureRows = []row{
	{"redis-default", singleRedis("")},
	{"redis-evicting", singleRedis("", evicting())},
	{"redis-durable", singleRedis("0", testbed.Durable())},
	{"redis-quarantine", singleRedis(tortureTTL.String())},
	{"sentinel-no-quarantine", withoutQuarantine(sentinel(redisSetup{}))},
	{"sentinel-quarantine", quarantinedSentinel},
	{"sentinel-returning", quarantinedHAProxy},
	{"cluster-quarantine", quarantinedCluster},
	{"cluster-no-quarantine", withoutQuarantine(cluster(redisSetup{}))},
	{"redlock-default", threeNodes("")},
	{"redlock-evicting", threeNodes("", evicting())},
	{"redlock-quarantine", threeNodes("5s")}, // tokens need more than 4 s
	{"zookeeper-partitions", zooKeeperWithPartitions},
	{"etcd-partitions", etcd(etcdSetup{})},
	{"etcd-full", etcd(etcdSetup{program: newestEtcd, args: []string{smallQuota, noSnapshots}})},
	{"postgres-lagging", laggingPostgres},
}

// A tortured deployment has faults for the torture test.
type tortured interface {
	target(t *testing.T) torture.Target
}

// TestTorture divides the time of a backend among its deployments.
func TestTorture(t *testing.T) {
	asked := false
	flag.Visit(func(f *flag.Flag) { asked = asked || f.Name == "torture" })
	if !asked {
		t.Skip("use make torture")
	}
	selected, err := regexp.Compile(*tortureRowsRE)
	must(t, err)
	seed := *tortureSeed
	if seed == 0 {
		seed = 1 + rand.Uint64N(1e6)
	}
	byBackend := map[string][]row{}
	var names []string
	for _, r := range slices.Concat(tortureRows, rows) {
		if r.name == "sentinel-routed" {
			continue // workers know only a URL, and no URL asks for routing
		}
		if r.name == "sentinel-haproxy" {
			continue // it lacks the settings against an old primary, which sentinel-returning has
		}
		if strings.HasSuffix(r.name, "redis-6.0") {
			continue // the zones and the workers' ACL rules need a later version
		}
		if names = append(names, r.name); selected.MatchString(r.name) {
			backend := strings.NewReplacer("sentinel", "redis", "cluster", "redis").Replace(strings.Split(r.name, "-")[0])
			byBackend[backend] = append(byBackend[backend], r)
		}
	}
	if len(byBackend) == 0 {
		t.Fatalf("no deployment matches %q; there are %s", selected, strings.Join(slices.Sorted(slices.Values(names)), ", "))
	}
	fmt.Printf("torture: seed %d, %v for each backend\n", seed, *tortureTime)
	for backend, rows := range byBackend {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			var report torture.Report
			for _, r := range rows {
				o := torture.Options{Name: r.name, Seed: seed, Duration: *tortureTime / time.Duration(len(rows))}
				o.Dir = filepath.Join(*tortureResults, fmt.Sprint(r.name, "-seed-", seed))
				t.Run(r.name, func(t *testing.T) {
					t.Cleanup(func() { // not the result of Run, which is true for a row that -failfast leaves out
						fmt.Printf("torture: %s has %s\n", r.name, map[bool]string{false: "passed", true: "FAILED"}[t.Failed()])
					})
					// Servers ignore the options for other backends.
					torture.Run(t, r.start(t, agedDirectories(seed), unrestrictedUser(), testbed.Zones()).(tortured).target(t), o, &report)
				})
			}
			fmt.Printf("\n%s\n%v\n", backend, &report)
		})
	}
}

// zoneCut is the kind of the faults that leave servers and workers on both sides of a partition.
const zoneCut = "zone cut off"

// favor adds f to the faults of its lane, so that three quarters of them are a long f, and the lane is active
// in each round. It is for a deployment that exists for f, and may get only one round.
func favor(f torture.Fault, faults []torture.Fault) []torture.Fault {
	f.Activity, f.Long = torture.Always, true
	return append(slices.Repeat([]torture.Fault{f}, 3*len(faults)), faults...)
}

// freezeServers returns a fault that pauses the servers that victims chooses.
func freezeServers(kind, lane string, victims func(*torture.Step) []*testbed.Server) torture.Fault {
	return torture.Fault{Kind: kind, Lane: lane, Cause: func(s *torture.Step) {
		servers := victims(s)
		s.Describe("%v", testbed.Addrs(servers))
		for _, server := range servers {
			server.Pause(s.T)
			defer server.Resume(s.T)
		}
		s.Wait()
	}}
}

// restartServer kills a server, and starts it again after the time of the step.
func restartServer(s *torture.Step, server *testbed.Server, keepData bool) {
	s.Describe("%s", server.Addr())
	server.Kill(s.T)
	s.Wait()
	server.Restart(s.T, keepData)
}

// insist repeats a command until it succeeds. Other faults may have taken its server away.
func insist(t testing.TB, what string, command func() error) {
	t.Helper()
	var err error
	if !within(patience, func() bool { err = command(); return err == nil }) {
		t.Fatalf("%s: %v", what, err)
	}
}

// briefly returns a context for a request that a frozen server may not answer.
func briefly(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	t.Cleanup(cancel)
	return ctx
}
