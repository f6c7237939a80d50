//go:build deployments

package deployments

import (
	"os"
	"testing"
)

// A program is the environment variable that contains the path of a server or a tool.
type program string

const (
	installedRedis program = ""
	redis8         program = "DISTLOCK_REDIS_8"
	valkey         program = "DISTLOCK_VALKEY"
	etcd35         program = "DISTLOCK_ETCD_3_5"
	etcd36         program = "DISTLOCK_ETCD_3_6"
	newestEtcd     program = "DISTLOCK_ETCD_NEWEST"
	etcdutl        program = "DISTLOCK_ETCDUTL"
)

func (p program) path(t testing.TB) string {
	t.Helper()
	path := os.Getenv(string(p))
	if p != installedRedis && path == "" {
		giveUp := t.Skipf
		if os.Getenv("DISTLOCK_REQUIRE_SERVERS") == "1" {
			giveUp = t.Fatalf
		}
		giveUp("%s is not set; use make test-deployments", p)
	}
	return path
}
