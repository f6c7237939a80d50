package testbed

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"regexp"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// shared contains the servers that all tests of this binary share.
var shared struct {
	mu     sync.Mutex // also guards each lazyBed
	groups map[groupKey]*sharedGroup
}

// A lazyBed is a Bed of this binary that the first test to need it opens.
type lazyBed struct {
	cfg Config
	bed *Bed
	err error
}

var (
	mainBed = &lazyBed{}
	// postgresBed chooses its provider separately, so that the other servers do not depend on PostgreSQL's image.
	postgresBed = &lazyBed{cfg: Config{PostgresImage: true}}
	// processBed is for servers that never run in a container. It pulls no images.
	processBed = &lazyBed{cfg: localConfig}
)

type groupKey struct {
	bed           *Bed
	what, options string
}

type sharedGroup struct {
	once sync.Once
	g    *group
	err  error
}

// Redis returns one Redis server for the test.
func Redis(t testing.TB, opts ...Option) *Server {
	t.Helper()
	return RedisNodes(t, 1, opts...)[0]
}

// RedisNodes returns n independent Redis servers for the test.
func RedisNodes(t testing.TB, n int, opts ...Option) []*Server {
	t.Helper()
	return mainBed.serve(t, fmt.Sprintf("redis nodes=%d", n), opts, func(ctx context.Context, b *Bed, o options) (*group, error) {
		return b.redisNodes(ctx, n, o)
	}).servers
}

// RedisPair returns a Redis server and its replica for the test.
func RedisPair(t testing.TB, opts ...Option) (primary, replica *Server) {
	t.Helper()
	g := mainBed.serve(t, "redis pair", opts, func(ctx context.Context, b *Bed, o options) (*group, error) {
		o.process = o.process || b.Published() // for the replica's Link
		return b.redisPair(ctx, o)
	})
	return g.servers[0], g.servers[1]
}

// RedisSentinel returns a primary with two replicas and three Sentinels, ready for a failover. It
// implies [Own] and [Process].
func RedisSentinel(t testing.TB, opts ...Option) *SentinelSet {
	t.Helper()
	g := mainBed.serve(t, "redis sentinel", append([]Option{Own()}, opts...), func(ctx context.Context, b *Bed, o options) (*group, error) {
		return b.redisSentinel(ctx, o)
	})
	s := &SentinelSet{servers: g.servers[:sentinelServers], sentinels: g.servers[sentinelServers:]}
	s.Heal(t)
	return s
}

// RedisCluster returns a Redis Cluster of three primaries, with 0 or 1 replica each. It implies
// [Own], and needs Redis 7.0 or newer.
func RedisCluster(t testing.TB, replicasPerPrimary int, opts ...Option) *ShardSet {
	t.Helper()
	if replicasPerPrimary != 0 && replicasPerPrimary != 1 {
		t.Fatalf("testbed: replicasPerPrimary is %d; it must be 0 or 1", replicasPerPrimary)
	}
	g := mainBed.serve(t, "redis cluster", append([]Option{Own()}, opts...), func(ctx context.Context, b *Bed, o options) (*group, error) {
		return b.redisCluster(ctx, replicasPerPrimary, o)
	})
	c := &ShardSet{servers: g.servers}
	try(t, func(ctx context.Context) error { return c.form(ctx) })
	c.Heal(t)
	return c
}

// ZooKeeper returns one ZooKeeper server (n = 1) or an ensemble of n for the test.
func ZooKeeper(t testing.TB, n int, opts ...Option) *Cluster {
	t.Helper()
	return mainBed.serve(t, fmt.Sprintf("zookeeper %d", n), opts, func(ctx context.Context, b *Bed, o options) (*group, error) {
		g, err := b.zooKeeper(ctx, n, b.keepProxies(n, o))
		if err == nil && o.zones {
			for _, p := range g.cluster.links {
				p.Redial(2 * time.Second)
			}
		}
		return g, err
	}).cluster
}

// Etcd returns one etcd server (n = 1) or a cluster of n for the test.
func Etcd(t testing.TB, n int, opts ...Option) *Cluster {
	t.Helper()
	return mainBed.serve(t, fmt.Sprintf("etcd %d", n), opts, func(ctx context.Context, b *Bed, o options) (*group, error) {
		return b.etcd(ctx, n, b.keepProxies(n, o))
	}).cluster
}

// keepProxies asks for processes if containers could not have the proxies between n members.
func (b *Bed) keepProxies(n int, o options) options {
	o.process = o.process || b.Published() && o.cut && n > 1
	return o
}

// Name returns a lock name that no other test, run or binary uses.
func Name(t testing.TB) string {
	return notInName.ReplaceAllString(t.Name(), "-") + "-" + rand.Text()[:10]
}

var notInName = regexp.MustCompile(`[^A-Za-z0-9-]+`)

// SkipIfShort skips the test under go test -short, even with DISTLOCK_REQUIRE_SERVERS=1. [Redis] and
// the like call it. A test that gets its servers in another way, such as [Open], must call it first.
func SkipIfShort(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("-short: needs servers")
	}
}

// NeedsLinux skips the test on other systems, even with DISTLOCK_REQUIRE_SERVERS=1, since no installation would help.
// why says what the test uses, such as "it reads /proc".
func NeedsLinux(t testing.TB, why string) {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skipf("%s, %v", why, errNeedsLinux)
	}
}

var errNeedsLinux = errors.New("which needs Linux")

// errShort is not a MissingError, so that it fails the test.
var errShort = errors.New("testbed: no servers under go test -short; call testbed.SkipIfShort first")

// inShortTest is like testing.Short, but does not panic outside of a test.
func inShortTest() bool { return testing.Testing() && flag.Parsed() && testing.Short() }

// open returns the Bed, or ends the test.
func (l *lazyBed) open(t testing.TB) *Bed {
	t.Helper()
	SkipIfShort(t)
	shared.mu.Lock()
	defer shared.mu.Unlock()
	if l.bed == nil && l.err == nil {
		l.bed, l.err = Open(context.Background(), l.cfg)
	}
	if l.err != nil {
		giveUp(t, l.err)
	}
	return l.bed
}

func (l *lazyBed) serve(t testing.TB, what string, opts []Option, start func(context.Context, *Bed, options) (*group, error)) *group {
	t.Helper()
	return serveOn(t, l.open(t), what, opts, start)
}

func serveOn(t testing.TB, b *Bed, what string, opts []Option, start func(context.Context, *Bed, options) (*group, error)) *group {
	t.Helper()
	o := b.options(opts)
	if o.own {
		if b.provider == nil {
			giveUp(t, &MissingError{
				What: "servers that the test can stop",
				Why:  "external servers cannot be stopped and started",
				Help: "set DISTLOCK_TESTBED to another provider for this test",
			})
		}
		g, err := startOwn(t.Context(), b, o, start)
		if err != nil {
			giveUp(t, err)
		}
		t.Cleanup(func() {
			t.Helper()
			if t.Failed() {
				for _, s := range g.servers {
					t.Logf("last log lines of %s at %s:\n%s", s.kind, s.addr, s.Logs())
				}
			}
			if err := g.close(); err != nil {
				t.Error(err)
			}
		})
		return g
	}
	if b.name == "processes" {
		o.process = false // it changes nothing, so tests with and without it can share their servers
	}
	key := groupKey{b, what, o.key()}
	shared.mu.Lock()
	if shared.groups == nil {
		shared.groups = make(map[groupKey]*sharedGroup)
	}
	sg := shared.groups[key]
	if sg == nil {
		sg = &sharedGroup{}
		shared.groups[key] = sg
	}
	shared.mu.Unlock()
	sg.once.Do(func() {
		// Do not use the test's context: the servers must outlive the first test that
		// needs them.
		if sg.g, sg.err = start(context.Background(), b, o); sg.err == nil {
			for _, s := range sg.g.servers {
				s.shared = true
			}
		}
	})
	if sg.err != nil {
		giveUp(t, sg.err)
	}
	return sg.g
}

// startOwn starts the servers of one test. If the user has chosen neither containers nor an image, it prefers
// processes: the tests start hundreds of such servers, and a container takes many times as long to start.
func startOwn(ctx context.Context, b *Bed, o options, start func(context.Context, *Bed, options) (*group, error)) (*group, error) {
	if b.cfg.Provider == "auto" && b.name == "containers" && !imageChosen() {
		local, err := b.local(ctx)
		if err != nil {
			return nil, err
		}
		g, err := start(ctx, local, o)
		if _, missing := errors.AsType[*MissingError](err); !missing {
			return g, err
		}
	}
	return start(ctx, b, o)
}

// giveUp ends a test that cannot get its servers.
func giveUp(t testing.TB, err error) {
	t.Helper()
	if errors.Is(err, errNeedsLinux) {
		t.Skip(err)
	}
	if _, missing := errors.AsType[*MissingError](err); missing {
		Missing(t, err.Error())
	}
	t.Fatal(err)
}

// Missing ends a test that needs a program that is not installed. The message should say how to
// install it. The test fails if -run, -bench or -fuzz has selected it, because go test prints "ok"
// after a skip. Otherwise it is skipped. DISTLOCK_REQUIRE_SERVERS=1 always fails it, and 0 always skips it.
func Missing(t testing.TB, message string) {
	t.Helper()
	selected := slices.ContainsFunc([]string{"test.run", "test.bench", "test.fuzz"}, func(name string) bool {
		return flag.Lookup(name).Value.String() != ""
	})
	if require := os.Getenv("DISTLOCK_REQUIRE_SERVERS"); require == "1" || selected && require != "0" {
		t.Fatal(message)
	}
	t.Skip(message)
}

// Main is the body of TestMain for packages that use servers. It runs the tests, stops
// the shared servers, checks for leaked goroutines and exits. Use opts to ignore
// goroutines that a package cannot stop.
func Main(m *testing.M, opts ...goleak.Option) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // tests cause many warnings of distlock
	signals := make(chan os.Signal, 1)
	for _, s := range []os.Signal{syscall.SIGHUP, os.Interrupt, syscall.SIGTERM} {
		if signal.Ignored(s) {
			// Catch the signal and drop it. If it stayed ignored, as under nohup, the programs
			// that the tests start would inherit that.
			signal.Notify(make(chan os.Signal, 1), s)
		} else {
			signal.Notify(signals, s)
		}
	}
	stopped := make(chan struct{})
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		select {
		case s := <-signals:
			fmt.Fprintf(os.Stderr, "testbed: %v: stopping the servers\n", s)
			_ = closeShared() // after an error, the janitor cleans up
			os.Exit(130)
		case <-stopped:
		}
	}()
	code := m.Run()
	if err := closeShared(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = max(code, 1)
	}
	signal.Stop(signals)
	close(stopped)
	<-ended
	if code == 0 {
		err := goleak.Find(opts...)
		for tries := 1; err != nil && tries < 5; tries++ { // the ZooKeeper client's goroutines may need a second to end
			err = goleak.Find(opts...)
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, "testbed: goroutines are still running after the tests:", err)
			code = 1
		}
	}
	os.Exit(code)
}

func closeShared() error {
	shared.mu.Lock()
	defer shared.mu.Unlock()
	var errs []error
	for _, l := range []*lazyBed{mainBed, postgresBed, processBed} {
		if l.bed != nil {
			errs = append(errs, l.bed.Close())
		}
	}
	return errors.Join(errs...)
}
