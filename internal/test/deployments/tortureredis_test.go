//go:build deployments && linux

package deployments

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/torture"
)

// This file has the faults of all Redis servers, and those of independent ones.

// quarantine returns the quarantine that the URL asks for.
func (d redisDeployment) quarantine() quarantine.Policy {
	if length, err := time.ParseDuration(d.address.params.Get("quarantine")); err == nil {
		return quarantine.Policy{Length: length, Chosen: length > 0}
	}
	return quarantine.Policy{Length: quarantine.Default}
}

// ttl returns the TTL that the URL asks for, or tortureTTL.
func (d redisDeployment) ttl() time.Duration {
	ttl, _ := time.ParseDuration(d.address.params.Get("ttl"))
	return cmp.Or(ttl, tortureTTL)
}

// lostWrites returns the promises that end if a server loses writes that it has confirmed.
func (d redisDeployment) lostWrites() torture.Promises {
	if d.quarantined() {
		return torture.Data
	}
	return torture.Data | torture.Exclusion
}

func (d redisDeployment) newTarget(t *testing.T, faults ...torture.Fault) torture.Target {
	settings := torture.Often
	if infoItem(t, d.servers[0], "Memory", "maxmemory_policy") != "noeviction" {
		settings = torture.Always // the deployment exists for a full memory
	}
	faults = append(faults,
		torture.Fault{Kind: "password changed", Lane: "credentials", Cause: d.changePassword},
		torture.Fault{Kind: "scripts flushed", Lane: "settings", Activity: settings, Cause: func(s *torture.Step) {
			d.onAll(s, func(ctx context.Context, c *redis.Client) error { return c.ScriptFlush(ctx).Err() })
		}},
		torture.Fault{Kind: "memory full", Lane: "settings", Cause: func(s *torture.Step) {
			d.onAll(s, func(ctx context.Context, c *redis.Client) error { return c.ConfigSet(ctx, "maxmemory", "1").Err() })
			s.Wait()
			d.restore(s, func(ctx context.Context, c *redis.Client) error { return c.ConfigSet(ctx, "maxmemory", "0").Err() })
		}})
	target := torture.Target{
		URL: d.url(t), Servers: testbed.Addrs(slices.Concat(d.servers, d.sentinels)), TTL: d.ttl(),
		Faults: faults, Recovery: d.quarantine().AfterPromotion(), Leftovers: d.leftovers,
	}
	for _, password := range ownPasswords[:torture.Workers] {
		url := d.address.url(t, user{d.workerUser(), password}, d.servers[0])
		if d.remote {
			url = faultproxy.Remote(url)
		}
		target.OwnURLs = append(target.OwnURLs, url)
	}
	return target
}

// unrestrictedUser adds the user of the workers for deployments without ACL rules.
func unrestrictedUser() testbed.Option {
	return testbed.RedisUser("worker", appUser.password, append(ownPasswordRules(nil), "allkeys", "allchannels", "allcommands")...)
}

func (d redisDeployment) workerUser() string { return cmp.Or(d.user.name, "worker") }

// changePassword locks out some workers. It also ends the connections, which would stay logged in.
func (d redisDeployment) changePassword(s *torture.Step) {
	allowAllBut := func(refused []string) redisCommand {
		rules := append([]string{"resetpass", ">" + appUser.password}, ownPasswordRules(refused)...)
		return func(ctx context.Context, c *redis.Client) error {
			return c.ACLSetUser(ctx, d.workerUser(), rules...).Err()
		}
	}
	refused := torture.Some(s.Rand, ownPasswords)
	s.Describe("of the workers %v", refused)
	s.Voids(torture.Retries)
	for _, password := range refused {
		s.Only(slices.Index(ownPasswords, password))
	}
	d.onAll(s, allowAllBut(refused))
	d.onAll(s, func(ctx context.Context, c *redis.Client) error {
		return c.ClientKillByFilter(ctx, "USER", d.workerUser()).Err()
	})
	s.Wait()
	d.restore(s, allowAllBut(nil))
}

type redisCommand func(context.Context, *redis.Client) error

// restore is onAll for a command that undoes a setting. Sentinel may have saved that to the servers' files.
func (d redisDeployment) restore(s *torture.Step, command redisCommand) {
	d.onAll(s, func(ctx context.Context, c *redis.Client) error {
		if err := command(ctx, c); err != nil || d.sentinels == nil {
			return err
		}
		return c.ConfigRewrite(ctx).Err()
	})
}

// onAll runs a command on each server with data, as soon as that is up. It waits for a frozen server,
// since a command that it had given up could take effect after the next one.
func (d redisDeployment) onAll(s *torture.Step, command redisCommand) {
	errs := make([]error, len(d.servers))
	var wg sync.WaitGroup
	for i, server := range d.servers {
		wg.Go(func() {
			c := redis.NewClient(&redis.Options{Addr: server.Addr(), Password: server.Password(), TLSConfig: server.TLSConfig(), ReadTimeout: patience})
			defer c.Close()
			within(patience, func() bool { errs[i] = command(s.T.Context(), c); return errs[i] == nil })
		})
	}
	wg.Wait()
	for _, err := range errs {
		must(s.T, err)
	}
}

func (d redisDeployment) leftovers(t *testing.T) (left []string) {
	for _, s := range d.servers {
		c := admin(t, s)
		keys, err := c.Keys(t.Context(), "*").Result()
		must(t, err)
		for _, key := range keys {
			permanent := slices.ContainsFunc([]string{":version", "}:clock", "}:history", "}:copies", "}:due"}, func(end string) bool { return strings.HasSuffix(key, end) })
			// Some tombstones last a minute, and the lease record of a holder that never released lasts two pauses.
			expiring := (strings.Contains(key, "}:dead:") || strings.Contains(key, "}:leases:")) && c.PTTL(t.Context(), key).Val() != -1
			if !permanent && !expiring && !strings.Contains(key, "}:done:") {
				left = append(left, s.Addr()+" has "+key)
			}
		}
		c.Close()
	}
	return left
}

// ageClock sets the counter of a name's bucket to what a server leaves behind whose clock was years ahead.
func (d redisDeployment) ageClock(t *testing.T, name string) string {
	const years = 10 * 365 * 24 * time.Hour
	number := time.Now().Add(years).UnixMicro() / 10
	must(t, admin(t, d.servers[0]).Set(t.Context(), redisnode.Layout{Prefix: d.prefix}.Clock(name), number, 0).Err())
	return fmt.Sprintf("of %s on %s: %d", name, d.servers[0].Addr(), number)
}

// independentServers is one Redis server, or the nodes of Redlock. Only the torture test uses it.
type independentServers struct {
	deployment
	redis redisDeployment
}

func (d independentServers) target(t *testing.T) torture.Target { return d.redis.independentTarget(t) }

func (d redlockDeployment) target(t *testing.T) torture.Target { return d.independentTarget(t) }

// independentTarget gives each server a lane. Servers lose their data only if the quarantine covers that, so locks
// must be exclusive at all times.
func (d redisDeployment) independentTarget(t *testing.T) torture.Target {
	emptied := d.quarantine().Chosen || d.remote
	var faults []torture.Fault
	for _, server := range d.servers {
		lane := server.Addr()
		faults = append(faults,
			freezeServers("server frozen", lane, func(*torture.Step) []*testbed.Server { return []*testbed.Server{server} }),
			torture.Fault{Kind: "server killed", Lane: lane, Cause: func(s *torture.Step) { restartServer(s, server, true) }})
		if emptied {
			faults = append(faults, torture.Fault{Kind: "server emptied", Lane: lane, Cause: func(s *torture.Step) {
				s.Voids(d.lostWrites())
				if s.Rand.IntN(2) == 0 {
					restartServer(s, server, false)
					return
				}
				s.Describe("%s by FLUSHALL", server.Addr())
				must(s.T, admin(s.T, server).FlushAll(s.T.Context()).Err())
			}})
		}
	}
	if len(d.servers) > 1 {
		for i := range faults {
			faults[i].Activity = torture.Seldom // or there would seldom be a majority
		}
		faults = append(faults, torture.Fault{Kind: zoneCut, Lane: "zones", Cause: func(s *torture.Step) {
			nodes := torture.Some(s.Rand, d.servers)
			defer s.Split(testbed.Addrs(nodes[:min(len(nodes), len(d.servers)/2)]))()
			s.Wait()
		}})
	}
	target := d.newTarget(t, faults...)
	if !emptied { // tokens do not survive a loss of data together with a clock that is set back
		target.Age = d.ageClock
	}
	return target
}

// singleRedis is one server. quarantine is the parameter of its URL, or empty.
func singleRedis(quarantine string, more ...testbed.Option) func(*testing.T, ...testbed.Option) deployment {
	return func(t *testing.T, opts ...testbed.Option) deployment {
		setup := redisSetup{acl: "redis"}
		server := testbed.Redis(t, setup.serverOptions(t, slices.Concat(opts, more, []testbed.Option{testbed.Own()}))...)
		d := setup.deploy([]*testbed.Server{server}, nil)
		d.address.scheme, d.address.hosts = "redis", []string{server.Addr()}
		return independentServers{redis: d.withQuarantine(t, quarantine)}
	}
}

// threeNodes is singleRedis for Redlock.
func threeNodes(quarantine string, more ...testbed.Option) func(*testing.T, ...testbed.Option) deployment {
	return func(t *testing.T, opts ...testbed.Option) deployment {
		opts = redisSetup{acl: "redlock"}.serverOptions(t, slices.Concat(opts, more))
		d := redlock(installedRedis, installedRedis, installedRedis)(t, opts...).(redlockDeployment)
		d.user = appUser
		return redlockDeployment{d.withQuarantine(t, quarantine)}
	}
}

// withQuarantine sets the parameter of the URL. Without one, the servers seem remote, since the default promises less on loopback.
func (d redisDeployment) withQuarantine(t testing.TB, quarantine string) redisDeployment {
	if d.remote = quarantine == ""; d.remote {
		endQuarantine(t, d.prefix, d.servers...)
	} else {
		d.address.params.Set("quarantine", quarantine)
	}
	return d
}

// evicting makes the fault "memory full" evict all locks and marks. That voids no promise.
func evicting() testbed.Option { return testbed.RedisArgs("--maxmemory-policy", "volatile-lru") }
