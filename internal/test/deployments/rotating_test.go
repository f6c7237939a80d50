//go:build deployments

package deployments

import (
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
)

// rotating is a deployment with mutual TLS whose secrets can be replaced.
type rotating struct {
	url     string // up to the parameters for files
	servers []*testbed.Server

	// setPassword replaces the password on the servers. It is nil if the password cannot change.
	setPassword func(password string)

	// disconnect drops all connections of clients. New ones meet the servers' new certificates.
	disconnect func()
}

func appURL(scheme string, servers []*testbed.Server) string {
	return scheme + "://" + appUser.name + "@" + strings.Join(testbed.Addrs(servers), ",")
}

// The password keeps a client from falling back to the default user.
var secureRedis = []testbed.Option{testbed.Own(), testbed.RedisMutualTLS(), testbed.RedisPassword("admin-password"), testbed.DetectionTime(patience)}

func rotatingRedis(t *testing.T) rotating {
	servers := testbed.RedisNodes(t, 1, secureRedis...)
	return rotatingUser(t, appURL("rediss", servers)+"?", "redis", servers, nil)
}

func rotatingRedlock(t *testing.T) rotating {
	servers := testbed.RedisNodes(t, 3, secureRedis...)
	return rotatingUser(t, appURL("redlocks", servers)+"?", "redlock", servers, nil)
}

func rotatingCluster(t *testing.T) rotating {
	servers := testbed.RedisCluster(t, 0, secureRedis...).Servers()
	return rotatingUser(t, appURL("rediss+cluster", servers)+"?", "cluster", servers, nil)
}

func rotatingSentinel(t *testing.T) rotating {
	set := testbed.RedisSentinel(t, secureRedis...)
	url := appURL("rediss+sentinel", set.Sentinels()) + "/" + set.MasterName() + "?client_name=app&sentinel_user=" + appUser.name + "&"
	return rotatingUser(t, url, "redis", set.Servers(), set.Sentinels())
}

// rotatingUser adds appUser to Redis servers and Sentinels, with the documented rules of a kind.
func rotatingUser(t *testing.T, url, kind string, servers, sentinels []*testbed.Server) rotating {
	d := rotating{url: url, servers: slices.Concat(servers, sentinels)}
	d.setPassword = func(password string) {
		for _, s := range d.servers {
			kind, add := kind, ">"
			if slices.Contains(sentinels, s) {
				kind, add = "sentinel", ">sentinel-"
			}
			rules := append(redistest.DocumentedRules(t, kind), "on", "resetpass", add+password)
			must(t, admin(t, s).ACLSetUser(t.Context(), appUser.name, rules...).Err())
			if kind == "sentinel" {
				must(t, admin(t, s).Do(t.Context(), "SENTINEL", "FLUSHCONFIG").Err()) // for a restart
			}
		}
	}
	d.disconnect = func() {
		for _, s := range d.servers {
			must(t, admin(t, s).ClientKillByFilter(t.Context(), "USER", appUser.name).Err())
		}
	}
	d.setPassword(appUser.password)
	if kind != "redlock" {
		endQuarantine(t, "distlock", servers...)
	}
	return d
}

func rotatingEtcd(p program) func(*testing.T) rotating {
	return func(t *testing.T) rotating {
		d := etcdSetup{program: p, login: byCertificate, args: []string{"--bcrypt-cost=4"}}.start(t)
		must(t, errorOf(d.root.UserDelete(t.Context(), appUser.name))) // it has no password
		d.login = byPassword
		d.addUser(t, d.root, appUser, lockRole)
		r := restarting(t, appURL("etcds", d.entrances())+"?", d.cluster)
		r.setPassword = func(password string) {
			must(t, errorOf(d.root.UserChangePassword(t.Context(), appUser.name, password)))
		}
		return r
	}
}

func errorOf[T any](_ T, err error) error { return err }

func rotatingZooKeeper(t *testing.T) rotating {
	cluster := testbed.ZooKeeper(t, members, quorumOptions([]testbed.Option{testbed.ZooKeeperMutualTLS(), testbed.Tick(2 * time.Second), testbed.QuickJIT()})...)
	return restarting(t, appURL("zookeepers", cluster.Servers())+"?", cluster)
}

// restarting drops connections with a rolling restart.
func restarting(t *testing.T, url string, cluster *testbed.Cluster) rotating {
	return rotating{url: url, servers: cluster.Servers(), disconnect: func() {
		for _, s := range cluster.Servers() {
			s.Restart(t, true)
			cluster.Leader(t)
		}
	}}
}
