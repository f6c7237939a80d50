//go:build deployments && linux

package deployments

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/pathname"
	"example.com/distlock/internal/test/torture"
)

// zooKeeperWithPartitions has timeouts so short that elections fit into a fault.
func zooKeeperWithPartitions(t *testing.T, opts ...testbed.Option) deployment {
	return zooKeeper(zooKeeperSetup{})(t, append(opts, testbed.ZooKeeperConfig(
		"tickTime=500", "initLimit=8", "syncLimit=4", "fastleader.maxNotificationInterval=1000", "cnxTimeout=1000"))...)
}

// agedRounds is enough for an hour.
const agedRounds = 200

// agedDirectories gives the new names of each round directories whose counters are about to run out.
func agedDirectories(seed uint64) testbed.Option {
	r, counters := rand.New(rand.NewPCG(seed, 0)), map[string]int32{}
	for round := 1; round <= agedRounds; round++ {
		for _, name := range torture.NewNames(round) {
			for _, chroot := range []string{"", zooKeeperChroot} {
				counters[lockDirectory(chroot, name)] = math.MaxInt32 - r.Int32N(100)
			}
		}
	}
	return testbed.ZooKeeperCounters(counters)
}

func lockDirectory(chroot, name string) string {
	return chroot + "/distlock/locks/" + pathname.Escape(name)
}

func (d zooKeeperDeployment) target(t *testing.T) torture.Target {
	target := torture.Target{
		URL: d.url(t), Servers: testbed.Addrs(d.entrances()), TTL: 4 * time.Second, Faults: d.memberFaults(),
		Recovery: 2 * time.Second, // sessions end at a tick
		Age:      d.describeAge, Leftovers: d.leftovers, NoDetach: true,
	}
	if d.setup.oneName {
		target.NameServer = nameServer.Load().Addr()
	}
	return target
}

// describeAge only reads what agedDirectories has prepared.
func (d zooKeeperDeployment) describeAge(t *testing.T, name string) string {
	c := d.admin(t)
	defer c.Close()
	exists, stat, err := c.Exists(lockDirectory(d.setup.chroot, name))
	if must(t, err); !exists {
		t.Fatalf("%s has no aged directory; choose a time for fewer than %d rounds", name, agedRounds)
	}
	return fmt.Sprintf("of %s: %d", name, uint32(stat.Cversion)/2) // the server reports twice the counter
}

// leftovers ignores empty directories, which a client leaves if it dies at the wrong moment.
func (d zooKeeperDeployment) leftovers(t *testing.T) []string {
	c := d.admin(t)
	defer c.Close()
	root := d.setup.chroot + "/distlock"
	children := func(dir string) (paths []string) {
		names, _, err := c.Children(dir)
		if err != zk.ErrNoNode {
			must(t, err)
		}
		for _, name := range names {
			paths = append(paths, dir+"/"+name)
		}
		return paths
	}
	left := children(root + "/sessions")
	for _, dir := range children(root + "/locks") {
		left = append(left, children(dir)...)
	}
	return left
}
