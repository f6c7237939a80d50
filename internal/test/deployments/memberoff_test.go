//go:build deployments

package deployments

import (
	"fmt"
	"net"
	"sync"
	"testing"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
)

func TestEtcdNewClientsWithMemberOff(t *testing.T) {
	for name, setup := range map[string]etcdSetup{
		"plain": {}, "passwords": {login: byPassword}, "mutual-tls": {login: byCertificate},
		"balancer": {balanced: true}, "balancer-passwords": {login: byPassword, balanced: true},
	} {
		t.Run(name, func(t *testing.T) {
			setup.program = newestEtcd
			d := setup.start(t)
			d.checkFirstCalls(t, d.url(t))
		})
	}
}

// A dialer always begins with the same address of a name.
func TestEtcdNameWithSilentFirstAddress(t *testing.T) {
	member := testbed.Etcd(t, 1, testbed.EtcdProgram(newestEtcd.path(t))).Addrs()[0]
	_, port, err := net.SplitHostPort(member)
	must(t, err)
	silent, err := new(net.ListenConfig).Listen(t.Context(), "tcp", net.JoinHostPort("127.0.0.2", port))
	must(t, err)
	defer silent.Close()
	name := publish(t, []string{silent.Addr().String(), member})
	for i := range 4 {
		lock, err := openURL(t, "etcd://"+name).TryLock(t.Context(), fmt.Sprint("job-", i))
		must(t, err)
		must(t, lock.Unlock())
	}
}

func TestZooKeeperNewClientsWithMemberOff(t *testing.T) {
	for name, setup := range map[string]zooKeeperSetup{"digest-tls": {secure: true}, "one-name": {oneName: true}, "balancer": {balanced: true}} {
		t.Run(name, func(t *testing.T) {
			d := zooKeeper(setup)(t).(zooKeeperDeployment)
			d.checkFirstCalls(t, d.url(t))
		})
	}
}

// checkFirstCalls makes the leader fall silent for good. After the election, it starts Clients as cron would.
func (q quorum) checkFirstCalls(t *testing.T, url string) {
	const machines, runs = 3, 15
	firstCall := func(name string) error {
		c, err := distlock.Open(t.Context(), url)
		if err != nil {
			return err
		}
		defer c.Close()
		lock, err := c.TryLock(t.Context(), name)
		if err != nil {
			return err
		}
		return lock.Unlock()
	}
	eventually(t, "the new cluster serves a call", func() bool { return firstCall("job") == nil })
	old := q.cluster.Leader(t)
	old.Pause(t)
	defer old.Resume(t)
	q.cluster.NextLeader(t, old)
	var wg sync.WaitGroup
	for i := range machines {
		wg.Go(func() {
			for run := range runs {
				if err := firstCall(fmt.Sprint("job-", i, "-", run)); err != nil {
					t.Errorf("run %d: %v", run, err)
				}
			}
		})
	}
	wg.Wait()
}
