package testbed

import (
	"fmt"
	"time"
)

// Option configures the servers that a test or program asks for.
type Option func(*options)

type options struct {
	own       bool
	process   bool
	durable   bool
	quickJIT  bool
	cut       bool
	zones     bool
	ownClock  bool
	tick      time.Duration
	redisArgs []string
	etcdArgs  []string
	zkConfig  []string

	redisProgram  string
	redisPassword string
	redisUsers    [][]string // the words of each "user" directive
	redisTLS      tlsMode
	detection     time.Duration
	defaultBus    bool

	etcdProgram string
	etcdTLS     tlsMode

	zkClassPath string
	zkSample    bool
	zkOnePort   bool
	zkTLS       tlsMode
	zkSnapshot  string
	zkCheck     time.Duration

	postgresProgram  string
	postgresSettings []string
	postgresTLS      tlsMode
}

// Own asks for servers that no other test uses. The test may pause, kill, restart and
// isolate them. They stop at the end of the test. Programs that start servers with a Bed
// do not share them either way.
func Own() Option { return func(o *options) { o.own, o.cut = true, true } }

// Process runs the servers as local processes, even if the provider is containers. Use it for a
// server that shares a file or a socket with the test, or whose process the test examines.
func Process() Option { return func(o *options) { o.process = true } }

// Durable sets [Config.Durable] for these servers.
func Durable() Option { return func(o *options) { o.durable = true } }

// QuickJIT limits the JVM of a [Durable] ZooKeeper to its quick compiler, as for all other
// ZooKeeper servers. The server then warms up sooner, but reaches a lower peak performance.
func QuickJIT() Option { return func(o *options) { o.quickJIT = true } }

// Cuttable connects the members of a cluster through fault proxies, so that [Cluster.Cut]
// and [Cluster.Delay] work. Own implies Cuttable.
func Cuttable() Option { return func(o *options) { o.cut = true } }

// Direct connects the members of a cluster without fault proxies. It must come after Own
// in the list of options. Tests that kill a ZooKeeper leader need Direct. After the
// election, a follower may connect before the new leader listens. Without a proxy, the
// connection is refused and the follower tries again. A proxy accepts the connection and
// then resets it. The follower then starts another election, and the leader waits for it
// for initLimit ticks.
func Direct() Option { return func(o *options) { o.cut = false } }

// Zones prepares any replicated deployment for partitions. It implies [Cuttable], and makes
// [SentinelSet.Cut] and [ShardSet.Cut] work, which need Linux and Redis 7.0 or newer. The proxies of
// a test's [ZooKeeper] ensemble wait for a new leader to listen, so the test does not need [Direct].
func Zones() Option { return func(o *options) { o.zones, o.cut = true, true } }

// DefaultBusPort leaves the bus of a Redis Cluster 10000 above each server's port, since Redis before 7.0
// cannot move it. The Bed does not own these ports, so the start fails if another program has one.
func DefaultBusPort() Option { return func(o *options) { o.defaultBus = true } }

// OwnClock gives each Redis or ZooKeeper server a wall clock that [Fault.ShiftClock] can set. It
// needs Linux and a C compiler. It has no effect on etcd, which reads the clock without the C
// library.
func OwnClock() Option { return func(o *options) { o.ownClock = true } }

// Tick sets ZooKeeper's tickTime. Session timeouts are 2 to 20 ticks. Default: 500 ms.
func Tick(d time.Duration) Option { return func(o *options) { o.tick = d } }

// ContainerCheck sets how often ZooKeeper removes empty containers. Default: once a minute.
func ContainerCheck(d time.Duration) Option { return func(o *options) { o.zkCheck = d } }

// ZooKeeperConfig adds lines to zoo.cfg, such as "syncLimit=5". They override the testbed's own.
func ZooKeeperConfig(lines ...string) Option {
	return func(o *options) { o.zkConfig = append(o.zkConfig, lines...) }
}

// ZooKeeperClassPath runs the ZooKeeper on a Java class path of absolute paths, such as
// /opt/zookeeper/lib/*. It implies [Process]. Default, and "": the class path in
// DISTLOCK_ZOOKEEPER_CLASSPATH, or the installed ZooKeeper.
func ZooKeeperClassPath(classPath string) Option {
	return func(o *options) { o.zkClassPath = classPath }
}

// ZooKeeperSample replaces the testbed's short timeouts and lifted limits with the values of
// ZooKeeper's zoo_sample.cfg: tickTime=2000, initLimit=10, syncLimit=5, and otherwise defaults. Only
// the admin server stays off, since all members would want the same port.
func ZooKeeperSample() Option {
	return func(o *options) { o.zkSample, o.tick = true, 2*time.Second }
}

// ZooKeeperOnePort makes the members listen for clients on 127.0.0.1, 127.0.0.2 and so on, all with
// the same port, so that one DNS name can stand for them. It needs Linux, and excludes
// [ZooKeeperTLS].
func ZooKeeperOnePort() Option { return func(o *options) { o.zkOnePort = true } }

// ZooKeeperTLS makes ZooKeeper accept only TLS from clients. They need [Server.TLSConfig], but no
// certificate. It implies [Process].
func ZooKeeperTLS() Option { return func(o *options) { o.zkTLS = serverTLS } }

// ZooKeeperMutualTLS is like [ZooKeeperTLS], but clients must show a certificate, as ZooKeeper demands by default.
func ZooKeeperMutualTLS() Option { return func(o *options) { o.zkTLS = mutualTLS } }

// EtcdProgram runs the etcd server at an absolute path. It implies [Process]. Default,
// and "": [EtcdBinary].
func EtcdProgram(path string) Option { return func(o *options) { o.etcdProgram = path } }

// EtcdMutualTLS makes etcd accept only clients with TLS and a certificate. Once authentication is
// enabled, the certificate names the user: see [Server.UserTLSConfig].
func EtcdMutualTLS() Option { return func(o *options) { o.etcdTLS = mutualTLS } }

// EtcdArgs adds arguments to the command line of etcd, such as "--bcrypt-cost=4".
func EtcdArgs(args ...string) Option {
	return func(o *options) { o.etcdArgs = append(o.etcdArgs, args...) }
}

// RedisArgs adds arguments to the command line of redis-server, such as "--requirepass",
// "x".
func RedisArgs(args ...string) Option {
	return func(o *options) { o.redisArgs = append(o.redisArgs, args...) }
}

// RedisProgram runs another program than the redis-server in PATH, such as valkey-server. path
// must be absolute. It implies [Process]. Default, and "": redis-server.
func RedisProgram(path string) Option { return func(o *options) { o.redisProgram = path } }

// RedisPassword sets the password of the default user, on Sentinels too. Default: none.
func RedisPassword(password string) Option { return func(o *options) { o.redisPassword = password } }

// RedisUser adds a user with these ACL rules to each Redis server, but not to Sentinels. Unlike
// a user from ACL SETUSER, it is still there after a restart.
func RedisUser(name, password string, rules ...string) Option {
	return func(o *options) {
		o.redisUsers = append(o.redisUsers, append([]string{name, "on", ">" + password}, rules...))
	}
}

// RedisTLS makes Redis servers and Sentinels accept only TLS, also from each other. Clients need
// [Server.TLSConfig], but no certificate.
func RedisTLS() Option { return func(o *options) { o.redisTLS = serverTLS } }

// RedisMutualTLS is like [RedisTLS], but clients must show a certificate, as Redis demands by
// default. [Server.TLSConfig] contains one.
func RedisMutualTLS() Option { return func(o *options) { o.redisTLS = mutualTLS } }

// PostgresProgram runs the postgres or the pgbouncer at an absolute path. PostgreSQL's tools must
// be in the same directory, after links are followed. If the caller is root, the user nobody must
// be able to reach it. Default, and "": the installed program.
func PostgresProgram(path string) Option { return func(o *options) { o.postgresProgram = path } }

// PostgresSettings adds settings of the form name=value, such as "fsync=off", to the configuration
// file of PostgreSQL or [PgBouncer]. Values need no quotes. Default: the program's own defaults,
// with or without [Durable].
func PostgresSettings(settings ...string) Option {
	return func(o *options) { o.postgresSettings = append(o.postgresSettings, settings...) }
}

// PostgresTLS makes PostgreSQL or [PgBouncer] accept only TLS. Clients need no certificate.
func PostgresTLS() Option { return func(o *options) { o.postgresTLS = serverTLS } }

// DetectionTime sets how long a primary must be silent before it is replaced:
// down-after-milliseconds for [RedisSentinel], and cluster-node-timeout for a [RedisCluster] with
// replicas. With less than the default, a busy machine can cause failovers. Default: 2 s.
func DetectionTime(d time.Duration) Option { return func(o *options) { o.detection = d } }

func (b *Bed) options(opts []Option) options { return b.cfg.options(opts) }

func (cfg Config) options(opts []Option) options {
	o := options{durable: cfg.Durable, tick: 500 * time.Millisecond, detection: 2 * time.Second}
	for _, f := range opts {
		f(&o)
	}
	return o
}

// key returns a string that is equal for options that allow tests to share servers.
func (o options) key() string {
	return fmt.Sprintf("%#v", o)
}
