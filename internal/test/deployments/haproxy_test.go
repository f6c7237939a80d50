//go:build deployments

package deployments

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/redisbackend"
)

// haproxyDeployment is a sentinelDeployment whose clients know only HAProxy, which finds the primary by its checks.
type haproxyDeployment struct{ sentinelDeployment }

func sentinelBehindHAProxy(t *testing.T, opts ...testbed.Option) deployment {
	set := testbed.RedisSentinel(t, opts...)
	haproxy := testbed.Balancer(t, testbed.Addrs(set.Servers()), documentedChecks(t)...)
	r := redisSetup{}.deploy(set.Servers(), func(o *redis.UniversalOptions) redis.UniversalClient {
		o.Addrs = []string{haproxy.Addr()}
		return redis.NewUniversalClient(o)
	})
	r.proxies, r.address.scheme, r.address.hosts = []*testbed.Server{haproxy}, "redis", []string{haproxy.Addr()}
	d := haproxyDeployment{sentinelDeployment{r, set}}
	d.waitRouted(t, set.Primary(t)) // until its first check, HAProxy also uses a replica
	endQuarantine(t, d.prefix, d.servers...)
	return d
}

// documentedChecks returns the health check from the configuration in docs/deploying/redis-replicas.md. testbed.Balancer has the rest.
func documentedChecks(t testing.TB) (lines []string) {
	page, err := os.ReadFile(filepath.Join("..", "..", "..", "docs", "deploying", "redis-replicas.md"))
	must(t, err)
	for line := range strings.Lines(string(page)) {
		if strings.HasPrefix(line, "    ") && (strings.Contains(line, "tcp-check") || strings.Contains(line, "default-server")) {
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	if len(lines) == 0 {
		t.Fatal("docs/deploying/redis-replicas.md has no configuration of HAProxy")
	}
	return lines
}

// activeServers matches what HAProxy logs when a server goes up or down.
var activeServers = regexp.MustCompile(`(\d+) active and`)

// waitRouted waits until HAProxy gives all new connections to s. Some connections that reach s would not prove that,
// since those of the Clients may take the turns of another server.
func (d haproxyDeployment) waitRouted(t testing.TB, s *testbed.Server) {
	t.Helper()
	_, port, _ := strings.Cut(s.Addr(), ":")
	eventually(t, "HAProxy uses only "+s.Addr(), func() bool {
		c := redis.NewClient(&redis.Options{Addr: d.proxies[0].Addr(), MaxRetries: -1, ContextTimeoutEnabled: true})
		defer c.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond) // HAProxy retries a dead server for seconds
		defer cancel()
		reached := strings.Contains(c.Info(ctx, "server").Val(), "tcp_port:"+port+"\r")
		return reached && d.uses("1")
	})
}

// uses reports whether this many servers pass HAProxy's check.
func (d haproxyDeployment) uses(count string) bool {
	changes := activeServers.FindAllStringSubmatch(d.proxies[0].Logs(), -1)
	return len(changes) > 0 && changes[len(changes)-1][1] == count
}

// stopsAlone has the settings of docs/deploying/redis-replicas.md#sentinel that stop a primary without replicas.
func stopsAlone() testbed.Option {
	return testbed.RedisArgs("--min-replicas-to-write", "1", "--min-replicas-max-lag", "2")
}

// replace kills the primary old, and waits until clients can write to its successor.
func (d haproxyDeployment) replace(t testing.TB, old *testbed.Server) (next *testbed.Server) {
	old.Kill(t)
	next = d.set.WaitPromotion(t, old)
	d.waitRouted(t, next)
	c := admin(t, next)
	eventually(t, "the new primary takes writes", func() bool { return c.Del(t.Context(), "probe").Err() == nil })
	return next
}

func (d haproxyDeployment) heal(t testing.TB) {
	d.set.Heal(t)
	d.waitRouted(t, d.set.Primary(t))
}

// failovers are those of Sentinel. But clients can find the new primary only when HAProxy has.
func (d haproxyDeployment) failovers() []failover {
	all := d.sentinelDeployment.failovers()
	for i, f := range all {
		all[i].begin = func(t testing.TB, name string) progress {
			p := f.begin(t, name)
			return progress{complete: p.complete, promoted: func() { p.promoted(); d.waitRouted(t, d.set.Primary(t)) }}
		}
	}
	return all
}

// HAProxy keeps its connections to a server that fails the check. Sentinel closes them when it demotes the
// server, but an operator's REPLICAOF does not. Here the demoted server gets no more data either, so it has
// the lock until that expires, and passes no message on.
func TestHAProxyKeepsConnectionsToDemotedServer(t *testing.T) {
	ctx, d := t.Context(), sentinelBehindHAProxy(t, testbed.DetectionTime(6*time.Second)).(haproxyDeployment)
	d.turnQuarantineOff() // its pause would hide the answers of the demoted server
	holder := d.open(t, distlock.WithTTL(5*time.Minute))
	freed, err := holder.Lock(ctx, "freed")
	must(t, err)
	awaited, err := holder.Lock(ctx, "awaited")
	must(t, err)
	w := startWaiter(t, d, awaited)
	const pooled = 10 // more than go-redis tries in one call
	idle := d.openWithPool(t, pooled)
	work := func(context.Context, *distlock.Lock) error { return nil }
	if ran, err := distlock.TryDo(ctx, idle, "freed", work); ran || err != nil {
		t.Fatalf("TryDo of a held lock = %t, %v", ran, err)
	}
	d.set.WaitReplicated(t)

	old := d.set.Primary(t)
	d.set.Failover(t)
	next := d.set.WaitPromotion(t, old)
	for _, s := range d.set.Sentinels() {
		s.Kill(t)
	}
	demoted := admin(t, old)
	must(t, demoted.ReplicaOf(ctx, "127.0.0.1", "0").Err())
	d.waitRouted(t, next)
	must(t, freed.Unlock())
	clients, stale := strings.Count(demoted.ClientList(ctx).Val(), "\n"), demoted.Exists(ctx, d.key("", "freed")).Val() == 1
	if clients < pooled || !stale {
		t.Fatalf("the demoted server has %d connections, want at least %d; it still has the lock: %t", clients, pooled, stale)
	}

	for calls := 1; ; calls++ {
		ran, err := distlock.TryDo(ctx, idle, "freed", work)
		if ran {
			must(t, err)
			break
		}
		if err == nil {
			t.Fatal("TryDo has silently skipped a free lock")
		}
		if calls == pooled || !strings.Contains(err.Error(), "READONLY") {
			t.Fatalf("call %d of TryDo: %v", calls, err)
		}
	}
	checkStillHeld(t, d.open(t), awaited)
	w.checkHandOver(t, awaited, redisLimits.handOver)
}

// The machine of a primary reboots. After the failover, the server calls itself a primary again, and gets half of the
// new connections. It has none of the later marks and locks, but may have a lock that has been released since.
func TestHAProxyOldPrimaryReturns(t *testing.T) {
	for name, keepData := range map[string]bool{"with its data": true, "empty": false} {
		t.Run(name, func(t *testing.T) { oldPrimaryReturns(t, keepData) })
	}
}

func oldPrimaryReturns(t *testing.T, keepData bool) {
	ctx, d := t.Context(), sentinelBehindHAProxy(t, stopsAlone(), testbed.Durable()).(haproxyDeployment)
	const pooled, jobs = 10, 20
	// The pool uses its connections in turn, as that of a busy program does.
	program := redis.NewClient(&redis.Options{Addr: d.proxies[0].Addr(), PoolSize: pooled, PoolFIFO: true, PipelinePoolSize: -1, ContextTimeoutEnabled: true})
	t.Cleanup(func() { _ = program.Close() })
	// A quarantine stops grants, but not answers.
	c, err := redisbackend.New(program, &redisbackend.Options{NoQuarantine: true}, distlock.WithTTL(5*time.Minute), distlock.WithLogger(slog.New(slog.DiscardHandler)))
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	freed, err := c.Lock(ctx, "freed")
	must(t, err)
	d.set.WaitReplicated(t)

	old := d.set.Primary(t)
	d.replace(t, old)
	must(t, freed.Unlock())
	runs := 0
	runJobs := func() {
		for job := range jobs {
			_, err := distlock.Once(ctx, c, fmt.Sprint("invoice/", job), time.Hour, func(context.Context, *distlock.Lock) error { runs++; return nil })
			if err != nil {
				t.Errorf("Once: %v", err)
			}
		}
	}
	runJobs()
	held, err := c.Lock(ctx, "held")
	must(t, err)
	shared, err := c.Lock(ctx, "shared", distlock.Shared())
	must(t, err)

	for _, s := range d.set.Sentinels() { // they would demote the old primary after some seconds
		s.Kill(t)
	}
	old.Restart(t, keepData)
	eventually(t, "HAProxy uses both primaries", func() bool { return d.uses("2") })
	redistest.FillPool(t, program, pooled)
	if n := strings.Count(admin(t, old).ClientList(ctx).Val(), "\n") - 1; n < 2 {
		t.Fatalf("the old primary has %d connections, so the test proves nothing", n)
	}

	// If the servers take turns, each EVAL after a NOSCRIPT goes to the new primary. Other programs would load the scripts.
	for _, script := range []*redisconn.Script{redisnode.ExtendScript, redisnode.ReadScript} {
		must(t, script.Load(ctx, admin(t, old)).Err())
	}

	if runJobs(); runs != jobs {
		t.Errorf("%d finished jobs have run %d more times", jobs, runs-jobs)
	}
	// Each loop uses all connections. An error of the server is no wrong answer.
	for _, l := range []*distlock.Lock{held, shared} {
		for range pooled {
			if holders, err := c.Holders(ctx, l.Name()); err == nil && len(holders) != 1 {
				t.Fatalf("%s has the holders %v", l.Name(), holders)
			}
		}
		for range pooled {
			if _ = l.Renew(ctx); l.Err() != nil {
				t.Fatalf("the new primary has the lock: %v", l.Err())
			}
		}
	}
	for range pooled {
		if ran, err := distlock.TryDo(ctx, c, "freed", func(context.Context, *distlock.Lock) error { return nil }); !ran && err == nil {
			t.Fatal("TryDo has silently skipped a free lock")
		}
	}

	d.heal(t)
	must(t, held.Unlock())
	must(t, shared.Unlock())
}

// openWithPool returns a Client whose program has n idle connections.
func (d haproxyDeployment) openWithPool(t *testing.T, n int) *distlock.Client {
	r := redis.NewClient(&redis.Options{Addr: d.proxies[0].Addr(), PoolSize: n, ContextTimeoutEnabled: true})
	t.Cleanup(func() { _ = r.Close() })
	redistest.FillPool(t, r, n)
	c, err := redisbackend.New(r, &redisbackend.Options{NoQuarantine: !d.quarantined()})
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}
