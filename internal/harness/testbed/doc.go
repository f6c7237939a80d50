// Package testbed starts real servers for tests, benchmarks and examples. It supports Redis
// (one server, several independent ones, a primary with a replica, Sentinel or Cluster),
// ZooKeeper and etcd (one server or a cluster), and PostgreSQL. It can pause, stop, kill, restart
// and isolate servers, set their clocks, and put a [Balancer] in front of them.
//
// # Providers
//
// The environment variable DISTLOCK_TESTBED (or [Config.Provider]) chooses how to run the
// servers:
//
//   - processes: redis-server, java with ZooKeeper's jars, and etcd run as local processes.
//     They use free loopback ports and keep their data in a temporary directory, or in [DiskDir]
//     if they are [Durable]. `make deps` installs missing programs.
//   - containers: a container engine runs the servers. The images come
//     from a registry, from `make images` or from [Config.BuildImages], in the versions that
//     images/versions names. DISTLOCK_IMAGE_REDIS, DISTLOCK_IMAGE_ZOOKEEPER,
//     DISTLOCK_IMAGE_ETCD and DISTLOCK_IMAGE_POSTGRES choose others.
//   - external: the servers are already running, at the addresses in DISTLOCK_TESTBED_REDIS
//     (one or more, separated by commas), DISTLOCK_TESTBED_REDIS_PAIR (primary,replica),
//     DISTLOCK_TESTBED_ZOOKEEPER and DISTLOCK_TESTBED_ETCD. Tests can put a fault proxy in
//     front of these servers, but cannot pause, kill or restart them.
//   - auto, the default: containers if there is a container engine that has or can get the
//     images, and a trial container can be reached at 127.0.0.1. Otherwise processes.
//     A test's [Own] servers are processes if their programs are installed and no image is chosen,
//     since processes start much sooner.
//
// With the provider containers, the servers that cannot run in one are local processes: Sentinel, proxies,
// and those with the option [Process] or one that implies it. So no test is skipped for containers.
//
// # Networks
//
// Containers use the host's network if that shares 127.0.0.1 with the caller in both directions. Otherwise, as with
// Docker Desktop, Colima and rootless engines, they publish their ports on 127.0.0.1; see [Bed.Published]. Only then
// does a server listen on all addresses, inside a network that the Bed has created. The servers of a test are processes
// there if they need proxies between them, other loopback addresses or [OwnClock].
//
// DISTLOCK_TESTBED_NETWORK=host or published chooses one way, and keeps auto from falling back to processes. Do not choose
// published on an untrusted network if Docker runs as root on Linux and is older than 28: it lets the neighbors reach
// ports that are published on 127.0.0.1.
//
// The engine is that of DOCKER_HOST, or of the docker command's current context. It must have a Unix socket.
//
// # Images
//
// `make images`, `make bench` and "distlock bench" build the images that are missing, in about two minutes.
// Only `make images` and `make test` build that of PostgreSQL. go test builds none.
//
// A build needs Linux and a Debian base image, which debootstrap makes as root or through
// sudo. DISTLOCK_IMAGE_BASE=debian:bookworm names an existing one instead. Only make installs debootstrap and
// asks for a password; "distlock bench" falls back to processes.
//
// As a process, etcd has the version of the image, and is built from its Go module. The other servers are
// those of the system. The package embeds all files that it needs, since the installed command has no repository.
//
// # Another ZooKeeper
//
// DISTLOCK_ZOOKEEPER_CLASSPATH makes the provider processes run any version of ZooKeeper. It is a Java class
// path with absolute paths. If it does not contain the server, tests fail. For an unpacked release:
//
//	DISTLOCK_SLOW=1 DISTLOCK_TESTBED=processes DISTLOCK_ZOOKEEPER_CLASSPATH='/opt/zookeeper-3.9.5/lib/*' go test ./zkbackend
//
// [ZooKeeperClassPath] does the same for one cluster.
//
// # PostgreSQL
//
// With containers, the server that the tests share through [Postgres] runs in one. The provider auto decides that
// separately: if only PostgreSQL's image is missing, the other servers still run in containers.
//
// [Own] servers, those of [Bed.Postgres], [PostgresStandby] and [PgBouncer] are local processes with every provider.
// They need PostgreSQL 15 or newer and PgBouncer, which `make deps` installs. Both refuse to run as root,
// so root runs them as the user nobody. Pause and Kill reach all processes of a server.
// [PostgresProgram] runs another version.
//
// # Tests
//
// [Redis], [RedisNodes], [RedisPair], [ZooKeeper], [Etcd] and [Postgres] return servers for a test.
// All tests of a test binary share these servers, so each test should use names from [Name]. A
// test that stops its servers must ask for [Own] ones. A package that uses servers needs
//
//	func TestMain(m *testing.M) { testbed.Main(m) }
//
// If a program that the server needs is not installed, a test that was selected by name fails, and
// any other is skipped; see [Missing]. Under go test -short, it is always skipped; see [SkipIfShort].
//
// [RedisSentinel] and [RedisCluster] return servers that replace a failed primary. Their Heal
// method prepares the next failover, so a test can repeat these steps:
//
//	old := set.Primary(t)
//	old.StopReplication(t) // optional: the writes from here on get lost
//	old.Kill(t)            // or set.Failover(t)
//	set.WaitPromotion(t, old)
//	set.Heal(t)
//
// # Programs
//
// A program calls [Open], and Close at its end. The servers also stop if the program is
// killed: a small shell process, the janitor, then stops them and removes their files. It
// needs the docker command to remove containers and their network. Without that command, they stay
// until a later Bed uses the same directory.
package testbed
