//go:build deployments

package deployments

const zooKeeperChroot = "/apps/billing"

var rows = []row{
	{"sentinel", sentinel(redisSetup{})},
	{"sentinel-replica-ack", sentinel(redisSetup{replicaAck: 1})},
	{"sentinel-routed", sentinel(redisSetup{routed: true})},
	{"sentinel-mutual-tls", sentinel(redisSetup{mutualTLS: true})},
	{"sentinel-acl", sentinel(redisSetup{acl: "redis"})},
	{"sentinel-redis-6.0", sentinel(redisSetup{program: redis60})},
	{"sentinel-redis-8", sentinel(redisSetup{program: redis8})},
	{"sentinel-valkey", sentinel(redisSetup{program: valkey})},
	{"sentinel-haproxy", sentinelBehindHAProxy},
	{"cluster", cluster(redisSetup{})},
	{"cluster-acl", cluster(redisSetup{acl: "cluster"})},
	{"cluster-redis-6.0", cluster(redisSetup{program: redis60, acl: "cluster"})},
	{"cluster-redis-8", cluster(redisSetup{program: redis8})},
	{"cluster-valkey", cluster(redisSetup{program: valkey})},
	{"redlock-redis-6.0", redlock(redis60, redis60, redis60)},
	{"redlock-mixed", redlock(installedRedis, redis8, valkey, redis8, valkey)},

	// These rows take longest, so they start before those of etcd.
	{"zookeeper-balancer", zooKeeper(zooKeeperSetup{balanced: true})},
	{"zookeeper-one-name", zooKeeper(zooKeeperSetup{oneName: true})},
	{"zookeeper-plain", zooKeeper(zooKeeperSetup{})},
	{"zookeeper-3.8", zooKeeper(zooKeeperSetup{program: zooKeeper38})},
	{"zookeeper-3.9", zooKeeper(zooKeeperSetup{program: zooKeeper39})},
	{"zookeeper-digest-tls", zooKeeper(zooKeeperSetup{secure: true})},
	{"zookeeper-chroot", zooKeeper(zooKeeperSetup{chroot: zooKeeperChroot})},

	{"etcd-balancer", etcd(etcdSetup{program: newestEtcd, login: byPassword, balanced: true, args: []string{"--bcrypt-cost=4"}})},
	{"etcd-3.5", etcd(etcdSetup{program: etcd35})},
	{"etcd-3.6", etcd(etcdSetup{program: etcd36})},
	{"etcd-newest", etcd(etcdSetup{program: newestEtcd})},
	{"etcd-mutual-tls", etcd(etcdSetup{program: etcd36, login: byCertificate})}, // this version tells only root its status
	{"etcd-passwords", etcd(etcdSetup{program: newestEtcd, login: byPassword})},
	{"etcd-quota", etcd(etcdSetup{program: newestEtcd, args: quotaArgs, history: etcdDeployment.fillAndRepair})},
	{"etcd-restored", etcd(etcdSetup{program: newestEtcd, history: etcdDeployment.backUpAndRestore})},

	{"postgres-standby", postgres(postgresSetup{standby: true})},
	{"postgres-pgbouncer", postgres(postgresSetup{pooled: true})},
	{"postgres-restricted", postgres(postgresSetup{restricted: true})},
	{"postgres-18-standby", postgres(postgresSetup{program: postgres18, standby: true})},
	{"postgres-18-pgbouncer-1.26", postgres(postgresSetup{program: postgres18, bouncer: pgBouncer126, pooled: true})},
}
