//go:build deployments

package deployments

import (
	"strings"
	"testing"

	"example.com/distlock/internal/harness/testbed"
)

// TestServerVersions checks that the testbed runs the versions for which the rows ask.
func TestServerVersions(t *testing.T) {
	for want, version := range map[string]func(*testing.T) string{
		"Redis 6.0": func(t *testing.T) string {
			_, replica := testbed.RedisPair(t, testbed.Own(), testbed.RedisProgram(redis60.path(t)))
			return replica.RedisVersion(t)
		},
		"ZooKeeper 3.8": zooKeeper38.zooKeeperVersion,
		"ZooKeeper 3.9": zooKeeper39.zooKeeperVersion,
		"PostgreSQL 18": func(t *testing.T) string { return startPostgres(t, postgresSetup{program: postgres18}).version(t) },
	} {
		t.Run(want, func(t *testing.T) {
			if got := version(t); !strings.HasPrefix(got, want+".") {
				t.Errorf("the server is %s", got)
			}
		})
	}
}

func (p program) zooKeeperVersion(t *testing.T) string {
	cluster := testbed.ZooKeeper(t, 1, testbed.Own(), testbed.ZooKeeperTLS(), testbed.ZooKeeperClassPath(p.path(t)))
	return cluster.Leader(t).ZooKeeperVersion(t)
}
