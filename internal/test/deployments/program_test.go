//go:build deployments

package deployments

import (
	"os"
	"testing"

	"example.com/distlock/internal/harness/testbed"
)

// A program is the environment variable that contains the path of a server or a tool. For
// ZooKeeper, it contains the class path.
type program string

const (
	installedRedis program = ""
	redis60        program = "DISTLOCK_REDIS_6_0"
	redis8         program = "DISTLOCK_REDIS_8"
	valkey         program = "DISTLOCK_VALKEY"
	zooKeeper38    program = "DISTLOCK_ZOOKEEPER_3_8"
	zooKeeper39    program = "DISTLOCK_ZOOKEEPER_3_9"
	postgres18     program = "DISTLOCK_POSTGRES_18"
	pgBouncer126   program = "DISTLOCK_PGBOUNCER_1_26"
	etcd35         program = "DISTLOCK_ETCD_3_5"
	etcd36         program = "DISTLOCK_ETCD_3_6"
	newestEtcd     program = "DISTLOCK_ETCD_NEWEST"
	etcdutl        program = "DISTLOCK_ETCDUTL"
)

func (p program) path(t testing.TB) string {
	t.Helper()
	path := os.Getenv(string(p))
	if p != "" && path == "" {
		testbed.Missing(t, string(p)+" is not set; use make test-deployments")
	}
	return path
}
