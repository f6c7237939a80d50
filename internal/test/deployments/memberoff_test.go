//go:build deployments

package deployments

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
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
	const clients, interval = 60, 250 * time.Millisecond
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
	old := q.cluster.Leader(t)
	old.Pause(t)
	defer old.Resume(t)
	q.cluster.NextLeader(t, old)
	var wg sync.WaitGroup
	for i := range clients {
		time.Sleep(interval)
		wg.Go(func() {
			if err := firstCall(fmt.Sprint("job-", i)); err != nil {
				t.Errorf("Client %d: %v", i, err)
			}
		})
	}
	wg.Wait()
}
