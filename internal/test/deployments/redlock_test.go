//go:build deployments

package deployments

import (
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/conformance"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/redlockbackend"
)

// redlockDeployment is redlockbackend with its default options.
type redlockDeployment struct{ redisDeployment }

// redlock starts a node for each of the programs.
func redlock(programs ...program) func(*testing.T, ...testbed.Option) deployment {
	return func(t *testing.T, opts ...testbed.Option) deployment {
		d := redisDeployment{backend: "redlock", prefix: "distlock-redlock", address: address{scheme: "redlock", params: url.Values{}}}
		if slices.Contains(programs, redis60) {
			d.program = redis60
		}
		for _, p := range programs {
			d.servers = append(d.servers, testbed.Redis(t, append([]testbed.Option{testbed.Own(), testbed.RedisProgram(p.path(t))}, opts...)...))
			d.address.hosts = append(d.address.hosts, d.servers[len(d.servers)-1].Addr())
		}
		d.newClient = func(t testing.TB, o redis.UniversalOptions, prefix string, opts []distlock.Option) (*distlock.Client, error) {
			var nodes []redis.UniversalClient
			for _, s := range d.servers {
				o.Addrs = []string{s.Addr()}
				c := redis.NewClient(o.Simple())
				t.Cleanup(func() { _ = c.Close() })
				nodes = append(nodes, c)
			}
			return redlockbackend.New(nodes, &redlockbackend.Options{Prefix: prefix}, opts...)
		}
		return redlockDeployment{d}
	}
}

// secureRedlock starts five nodes with TLS and a password.
func secureRedlock(t *testing.T) redlockDeployment {
	login := user{"default", "default-password"}
	start := redlock(slices.Repeat([]program{installedRedis}, 5)...)
	d := start(t, testbed.RedisTLS(), testbed.RedisPassword(login.password)).(redlockDeployment)
	d.user = login
	return d
}

type redlockHarness struct{ *redisHarness }

// TTL is long because nodes have to answer within a quarter of it, even on a busy machine.
func (redlockHarness) TTL() time.Duration { return 3 * time.Second }

func (d redlockDeployment) harness(t *testing.T) conformance.Harness {
	return redlockHarness{d.newHarness(t, func(testing.TB, string) []*testbed.Server { return d.servers })}
}

// waitReplicated waits until all nodes have the lock. Lock returns as soon as a majority has it.
func (d redlockDeployment) waitReplicated(t testing.TB, name string) {
	for _, s := range d.servers {
		c := admin(t, s)
		eventually(t, s.Addr()+" has the lock", func() bool { return c.Exists(t.Context(), d.key("", name)).Val() == 1 })
	}
}

// minority returns as many nodes as may fail.
func (d redlockDeployment) minority() []*testbed.Server { return d.servers[:(len(d.servers)-1)/2] }

func (d redlockDeployment) failovers() []failover {
	return []failover{{name: "kill-minority", limits: redisLimits, begin: func(t testing.TB, _ string) progress {
		for _, s := range d.minority() {
			s.Kill(t)
		}
		return progress{}
	}}}
}

func (d redlockDeployment) heal(t testing.TB) {
	for _, s := range d.minority() {
		s.Restart(t, true)
	}
}
