package testbed

import (
	"strings"
	"testing"
	"time"
)

func TestSettings(t *testing.T) {
	b := &Bed{}
	redis := func(opts ...Option) *Server { return b.redisServer(1, b.options(opts)) }
	ports := []int{1, 2, 3}
	zooKeeper := func(n int, opts ...Option) *Server {
		return b.zooKeeperServer(&zkEnsemble{n: n, o: b.options(opts), client: ports, quorum: ports, election: ports}, 0)
	}
	etcd := func(opts ...Option) *Server {
		return b.etcdServer(&etcdCluster{o: b.options(opts), client: ports, peer: ports}, 0)
	}
	const (
		plain = `save "", repl-diskless-sync-delay 0`
		conf  = "initLimit=8, syncLimit=4, maxClientCnxns=0, admin.enableServer=false, 4lw.commands.whitelist=*, preAllocSize=1024, "
		jvm   = "-Xmx192m, -XX:+UseSerialGC, -XX:-UsePerfData"
		quick = ", -XX:TieredStopAtLevel=1"
	)
	for name, c := range map[string]struct {
		server *Server
		want   string
	}{
		"redis":         {redis(), plain},
		"durable redis": {redis(Durable()), plain + ", appendonly yes, appendfsync always"},
		"last value": {
			redis(Durable(), RedisArgs("--appendfsync", "everysec", "--save", "60", "1")),
			"repl-diskless-sync-delay 0, appendonly yes, save 60 1",
		},
		"secrets and places": {redis(RedisArgs(
			"--requirepass", "--secret", "--MasterAuth secret", "--user", "u", "on", ">secret",
			"--replicaof", "127.0.0.1 2", "--logfile", "/log", "--hz", "50",
		)), plain + ", hz 50"},
		"zookeeper":         {zooKeeper(1), "tickTime=500, " + conf + "forceSync=no, " + jvm + quick},
		"durable zookeeper": {zooKeeper(1, Durable(), Tick(3*time.Second)), conf + jvm},
		"ensemble with quick JIT": {
			zooKeeper(3, Durable(), QuickJIT()),
			"tickTime=500, " + conf + "fastleader.maxNotificationInterval=1000, cnxTimeout=1000, " + jvm + quick,
		},
		"sample ensemble": {
			zooKeeper(3, Durable(), ZooKeeperSample(), ZooKeeperOnePort()),
			"tickTime=2000, initLimit=10, syncLimit=5, admin.enableServer=false, " + jvm,
		},
		"added line":    {zooKeeper(1, Durable(), Tick(3*time.Second), ZooKeeperConfig("a=1")), conf + "a=1, " + jvm},
		"etcd with TLS": {etcd(Durable(), EtcdMutualTLS()), "--client-cert-auth"},
		"etcd":          {etcd(), "--unsafe-no-fsync"},
		"durable etcd":  {etcd(Durable()), ""},
	} {
		if got := c.server.Settings(); got == nil || strings.Join(got, ", ") != c.want {
			t.Errorf("%s:\n got %#v\nwant %s", name, got, c.want)
		}
	}
	if got := (&Server{kind: kindRedis}).Settings(); got != nil {
		t.Errorf("an external server has the settings %q", got)
	}
}
