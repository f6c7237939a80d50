package redisbackend

import (
	"crypto/rand"
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/test/expect"
)

func TestServerWithoutIDIsRefused(t *testing.T) {
	t.Parallel()
	addr := testbed.Redis(t).Addr()
	for name, test := range map[string]struct {
		rule string
		info string // made up, if it is not empty
		want string
	}{
		"INFO is denied": {rule: "-@dangerous", want: "+info"},
		"INFO has no ID": {rule: "+info", info: "# Server\r\nredis_version:7.0.0\r\n# Replication\r\nrole:master\r\n", want: "neither a master_replid nor a run_id"},
	} {
		t.Run(name, func(t *testing.T) {
			login := newUser(t, addr, rand.Text(), "~*", "&*", "+@all", test.rule)
			for _, o := range []Options{{}, {Quarantine: ttl}, {NoQuarantine: true}} {
				n := openExactly(t, addr, &o, login)
				if test.info != "" {
					n.conn.Client.AddHook(infoHook(test.info))
				}
				if o.NoQuarantine {
					expect.NoError(t, n.check())
					n.acquireAndRelease("job")
					continue
				}
				wantPermanent(t, n.check(), test.want, "quarantine=0", "two holders")
				if n.exists(n.layout.Version()) || n.exists(n.layout.History(0)) {
					t.Error("the refused client has set its prefix up")
				}
			}
		})
	}
}

func TestOwnSentinelClient(t *testing.T) {
	t.Parallel()
	addr := testbed.Redis(t, testbed.Own()).Addr()
	check := func(o Options) error { // it has the mark of a Sentinel client, which TestUsesSentinels checks
		n := openExactly(t, addr, &o, remote, func(o *redis.Options) { o.Addr = redisconn.FailoverAddr })
		return n.check()
	}
	wantPermanent(t, check(Options{}), "redis+sentinel://", "min-replicas-to-write")
	wantPermanent(t, check(Options{Quarantine: ttl}), "redis+sentinel://")
	expect.NoError(t, check(Options{NoQuarantine: true}))
	expect.NoError(t, check(Options{ReplicaAck: ReplicaAck{N: 1}}))

	primary, _ := testbed.RedisPair(t, testbed.RedisArgs("--min-replicas-to-write", "1", "--min-replicas-max-lag", "600"))
	addr = primary.Addr()
	expect.NoError(t, check(Options{}))
}
