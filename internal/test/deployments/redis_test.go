//go:build deployments

package deployments

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/redisbackend"
)

// redisSetup says how a deployment of redisbackend differs from the simplest one.
type redisSetup struct {
	program    program
	mutualTLS  bool
	acl        string // clients have only the documented rules of this kind
	replicaAck int
	routed     bool // go-redis then uses a ClusterClient
}

var redisLimits = limits{firstCall: 2 * time.Second, hotPause: 5 * time.Second, handOver: 2 * time.Second}

// appUser is the user of clients in a deployment with ACLs or other permissions.
var appUser = user{"app", "app-password"}

// ownPasswords are further passwords of a user on Redis, so that a test can lock out single clients.
var ownPasswords = []string{"first", "second", "third", "fourth"}

func ownPasswordRules(except []string) (rules []string) {
	for _, password := range ownPasswords {
		if !slices.Contains(except, password) {
			rules = append(rules, ">"+password)
		}
	}
	return rules
}

type user struct{ name, password string }

func (s redisSetup) serverOptions(t testing.TB, more []testbed.Option) []testbed.Option {
	opts := []testbed.Option{testbed.RedisProgram(s.program.path(t))}
	if s.program == redis60 {
		opts = append(opts, testbed.DefaultBusPort())
	}
	if s.mutualTLS {
		opts = append(opts, testbed.RedisMutualTLS())
	}
	if s.acl != "" {
		rules := slices.Concat(redistest.DocumentedRules(t, s.acl), redistest.DocumentedRules(t, "list"))
		rules = append(s.program.accepted(rules), ownPasswordRules(nil)...)
		// The password keeps a client from falling back to the default user.
		opts = append(opts, testbed.RedisPassword("admin-password"), testbed.RedisUser(appUser.name, appUser.password, rules...))
	}
	return append(opts, more...)
}

// deploy returns the deployment of redisbackend on servers. connect adds their addresses to the
// options, and returns a client.
func (s redisSetup) deploy(servers []*testbed.Server, connect func(*redis.UniversalOptions) redis.UniversalClient) redisDeployment {
	d := redisDeployment{backend: "redis", prefix: "distlock", servers: servers, routed: s.routed, program: s.program}
	d.address.params = url.Values{}
	if s.replicaAck > 0 {
		d.address.params.Set("replica_ack", fmt.Sprint(s.replicaAck))
	}
	if s.acl != "" {
		d.user = appUser
	}
	d.newClient = func(t testing.TB, o redis.UniversalOptions, prefix string, opts []distlock.Option) (*distlock.Client, error) {
		o.RouteRandomly = s.routed
		c := connect(&o)
		t.Cleanup(func() { _ = c.Close() })
		cannotStop := o.MasterName != "" && s.program == redis60 // its scripts ignore min-replicas-to-write
		return redisbackend.New(c, &redisbackend.Options{Prefix: prefix, ReplicaAck: redisbackend.ReplicaAck{N: s.replicaAck}, NoQuarantine: !d.quarantined() || cannotStop}, opts...)
	}
	return d
}

// redisDeployment is what all deployments on Redis servers have in common.
type redisDeployment struct {
	backend   string
	prefix    string            // the backend's default
	servers   []*testbed.Server // those with data
	sentinels []*testbed.Server
	proxies   []*testbed.Server // if there are any, clients know no other address
	user      user
	routed    bool
	remote    bool    // to the workers of the torture test
	program   program // redis60 if any server runs that
	address   address // without the user

	// newClient closes its connections at the end of the test. The options contain no addresses.
	newClient func(t testing.TB, o redis.UniversalOptions, prefix string, opts []distlock.Option) (*distlock.Client, error)
}

// clientOptions returns the settings that the documentation recommends.
func (d redisDeployment) clientOptions() redis.UniversalOptions {
	return redis.UniversalOptions{
		ContextTimeoutEnabled: true,
		DialTimeout:           2 * time.Second,
		Username:              d.user.name,
		Password:              d.user.password,
		TLSConfig:             d.servers[0].TLSConfig(),
	}
}

func (d redisDeployment) url(t testing.TB) string { return d.address.url(t, d.user, d.servers[0]) }

func (d redisDeployment) open(t testing.TB, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	if !d.routed { // which no URL asks for
		return openURL(t, d.url(t), opts...)
	}
	c, err := d.newClient(t, d.clientOptions(), "", opts)
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func (d redisDeployment) version(t testing.TB) string {
	var versions []string
	for _, s := range d.servers {
		versions = append(versions, s.RedisVersion(t))
	}
	slices.Sort(versions)
	return strings.Join(slices.Compact(versions), ", ")
}

// neighbor returns a name in the same bucket, and so in the same slot of a Cluster.
func (d redisDeployment) neighbor(name, base string) string {
	for i := 0; ; i++ {
		if other := fmt.Sprint(base, "-", i); redisnode.Bucket(other) == redisnode.Bucket(name) {
			return other
		}
	}
}

// key returns the key of a lock. An empty prefix means the default.
func (d redisDeployment) key(prefix, name string) string {
	return redisnode.Layout{Prefix: cmp.Or(prefix, d.prefix)}.Lock(name)
}

// quarantined reports whether the Clients have a quarantine.
func (d redisDeployment) quarantined() bool { return d.address.params.Get("quarantine") != "0" }

// turnQuarantineOff affects the Clients that are opened afterwards.
func (d redisDeployment) turnQuarantineOff() { d.address.params.Set("quarantine", "0") }

// endQuarantine spares a test the pause of a prefix on those of the servers that are primaries. TestQuarantine waits for it.
func endQuarantine(t testing.TB, prefix string, servers ...*testbed.Server) {
	t.Helper()
	for _, s := range servers {
		if infoItem(t, s, "Replication", "role") != "master" {
			continue
		}
		c := admin(t, s)
		var err error
		ended := within(patience, func() bool { // a new primary may wait for its replicas
			err = redistest.EndQuarantine(t.Context(), c, prefix)
			return err == nil || redis.HasErrorPrefix(err, "MOVED") // a shard refuses the records of the others
		})
		if !ended {
			t.Fatalf("ending the quarantine of %s: %v", s.Addr(), err)
		}
		c.Close()
	}
}

// admin returns a client of one Redis server, with all permissions.
func admin(t testing.TB, s *testbed.Server) *redis.Client {
	c := redis.NewClient(&redis.Options{Addr: s.Addr(), Password: s.Password(), TLSConfig: s.TLSConfig()})
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// waitDemoted waits until s is a replica.
func waitDemoted(t testing.TB, s *testbed.Server) {
	t.Helper()
	c := admin(t, s)
	eventually(t, "the old primary becomes a replica", func() bool {
		return strings.Contains(c.Info(t.Context(), "replication").Val(), "role:slave")
	})
}
