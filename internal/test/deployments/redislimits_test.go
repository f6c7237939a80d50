//go:build deployments

package deployments

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
)

// The steps share their servers, since starting those takes longest.
func TestRedisLimits(t *testing.T) {
	for _, r := range rows {
		if !slices.Contains([]string{"sentinel-mutual-tls", "sentinel-redis-8", "cluster-acl", "cluster-valkey", "redlock-mixed"}, r.name) {
			continue
		}
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			var d redisDeployment
			switch started := r.start(t, testbed.DetectionTime(6*time.Second)).(type) {
			case sentinelDeployment:
				d = started.redisDeployment
			case clusterDeployment:
				d = started.redisDeployment
			case redlockDeployment:
				d = started.redisDeployment
			}
			var primaries []*redis.Client
			for _, s := range d.servers {
				if c := admin(t, s); strings.Contains(c.Info(t.Context(), "replication").Val(), "role:master") {
					primaries = append(primaries, c)
				}
			}
			url := d.url(t)
			redistest.FewConnections(t, openURL(t, url+"&client_name=burst"), openURL(t, url), primaries...)
			redistest.ConnectionOutlivesCaller(t, openURL(t, url+"&client_name=slow&pool_size=20"), primaries...)
			redistest.FullServers(t, func() *distlock.Client { return openURL(t, url+"&quarantine=1h") }, d.prefix, d.backend == "redis", primaries...)
		})
	}
}

// Each job has a new Client, and a name of its own. The shard that fails over does not have bucket 0.
func TestOnePauseForClusterFailover(t *testing.T) {
	const quarantine = time.Second
	d := cluster(redisSetup{})(t, testbed.DetectionTime(6*time.Second)).(clusterDeployment)
	url := fmt.Sprintf("%s&ttl=%v&quarantine=%[2]v", d.url(t), quarantine)
	job := func(name string) error {
		c := openURL(t, url)
		defer c.Close()
		_, err := c.TryLock(t.Context(), name)
		return err
	}
	eventually(t, "the first quarantine ends", func() bool { return job("first") == nil })

	healthy, other := d.set.Primary(t, d.prefix+":{0}:"), "x"
	for d.set.Primary(t, d.key("", other)) == healthy {
		other += "x"
	}
	old := d.set.Primary(t, d.key("", other))
	d.set.Failover(t, old)
	waitDemoted(t, old)
	if err := job(other); err == nil || !strings.Contains(err.Error(), "quarantine") {
		t.Fatalf("the first job after the failover: %v", err)
	}
	time.Sleep(quarantine) // a job that polled would begin what the first has left out
	for i := range 30 {
		if err := job(fmt.Sprint("job", i)); err != nil && strings.Contains(err.Error(), "quarantine") {
			t.Errorf("job %d: %v", i, err)
		}
	}
}
