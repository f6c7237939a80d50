//go:build deployments

package deployments

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/redisbackend"
)

// A siteSetup says how a site differs from one stock Redis on another machine, whose clients have a default URL.
type siteSetup struct {
	redlock  bool // three nodes
	loopback bool
	program  program
	policy   string // maxmemory-policy
	rules    acl
	params   string // of the URL

	// noInfoInScripts imitates a service that has INFO only as a command of its own. It excludes the other settings of clients.
	noInfoInScripts bool
}

const noQuarantine = "quarantine=0"

func (setup siteSetup) backend() string {
	if setup.redlock {
		return "redlock"
	}
	return "redis"
}

// name returns the name of a subtest.
func (setup siteSetup) name(more ...string) string {
	words := []string{setup.backend(), setup.policy, string(setup.rules), setup.params}
	if setup.loopback {
		words = append(words, "loopback")
	}
	if setup.program != installedRedis {
		words = append(words, map[program]string{redis60: "6.0", redis8: "8", valkey: "valkey"}[setup.program])
	}
	if setup.noInfoInScripts {
		words = append(words, "no-info-in-scripts")
	}
	return strings.Join(slices.DeleteFunc(append(words, more...), func(word string) bool { return word == "" }), ",")
}

// An acl names the rules of a site's user. The zero value is the default user.
type acl string

const (
	documentedRules acl = "documented-rules"
	releasedRules   acl = "rules-of-0.5.0"
)

func (setup siteSetup) userRules(t testing.TB) []string {
	if setup.rules == documentedRules {
		return redistest.DocumentedRules(t, setup.backend())
	}
	rules := "resetchannels ~distlock:* &distlock:* +zadd +zrange +zrem +hset +hget +hdel +hvals +hrandfield"
	if setup.redlock {
		rules = "resetchannels ~distlock-redlock:* &distlock-redlock:*"
	}
	rules += " +eval +evalsha +get +set +del +pttl +pexpire +time +ping +info +@pubsub +select +client|setname"
	return strings.Fields(rules)
}

// serverOptions returns the options of a server that writes to disk only at SAVE.
func (setup siteSetup) serverOptions(t testing.TB) []testbed.Option {
	opts := []testbed.Option{
		testbed.Own(), testbed.RedisProgram(setup.program.path(t)),
		testbed.RedisArgs("--appendonly", "no", "--maxmemory-policy", cmp.Or(setup.policy, "noeviction")),
	}
	if setup.rules != "" {
		opts = append(opts, testbed.RedisUser(appUser.name, appUser.password, setup.program.accepted(setup.userRules(t))...))
	}
	return opts
}

// A site is one Redis server or the nodes of Redlock, for the tests of the quarantine.
type site struct {
	siteSetup
	t       *testing.T
	servers []*testbed.Server
	moved   sync.Map // the address that clients know -> the one to which it leads now
}

// start starts the servers.
func (setup siteSetup) start(t *testing.T) *site {
	nodes := 1
	if setup.redlock {
		nodes = 3
	}
	return setup.on(t, testbed.RedisNodes(t, nodes, setup.serverOptions(t)...)...)
}

// startPair starts one server, and returns its replica too.
func (setup siteSetup) startPair(t *testing.T) (*site, *testbed.Server) {
	primary, replica := testbed.RedisPair(t, setup.serverOptions(t)...)
	return setup.on(t, primary), replica
}

// on returns the site of running servers.
func (setup siteSetup) on(t *testing.T, servers ...*testbed.Server) *site {
	return &site{siteSetup: setup, t: t, servers: servers}
}

// majority returns the fewest servers that can grant a lock.
func (s *site) majority() []*testbed.Server { return s.servers[:len(s.servers)/2+1] }

// move gives the first server's address to another server, as a balancer or DNS would. Open connections stay.
func (s *site) move(to *testbed.Server) { s.moved.Store(s.servers[0].Addr(), to.Addr()) }

// age waits until no lock can be left from before the servers' start.
func (s *site) age() *site {
	for _, server := range s.servers {
		time.Sleep(usualPause + 2*time.Second - uptime(s.t, server))
	}
	return s
}

func uptime(t testing.TB, s *testbed.Server) time.Duration {
	seconds, err := strconv.Atoi(infoItem(t, s, "Server", "uptime_in_seconds"))
	must(t, err)
	return time.Duration(seconds) * time.Second
}

func infoItem(t testing.TB, s *testbed.Server, section, name string) string {
	c := admin(t, s)
	defer c.Close()
	info := c.InfoMap(t.Context(), section)
	must(t, info.Err())
	return info.Item(section, name)
}

// do sends a command to each of the servers.
func do(t testing.TB, servers []*testbed.Server, command ...any) {
	t.Helper()
	for _, s := range servers {
		must(t, admin(t, s).Do(t.Context(), command...).Err())
	}
}

// A linkedClient is a Client with a network of its own.
type linkedClient struct {
	*distlock.Client
	link *faultproxy.Proxy
}

type dialer = func(ctx context.Context, network, addr string) (net.Conn, error)

// open returns a new Client, which logs nothing unless opts say so.
func (s *site) open(opts ...distlock.Option) linkedClient { return s.openWithout(nil, opts...) }

// openWithout is open for a Client that cannot reach one of the servers.
func (s *site) openWithout(unreachable *testbed.Server, opts ...distlock.Option) linkedClient {
	link := faultproxy.NewDialer()
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		addr = faultproxy.Local(addr)
		if to, ok := s.moved.Load(addr); ok {
			addr = to.(string)
		}
		if unreachable != nil && addr == unreachable.Addr() {
			return nil, &net.AddrError{Err: "no route to this server", Addr: addr}
		}
		return link.Dial(ctx, network, addr)
	}
	hosts := strings.Join(testbed.Addrs(s.servers), ",")
	if !s.loopback {
		hosts = faultproxy.Remote(hosts)
	}
	if s.noInfoInScripts {
		server := redis.NewClient(&redis.Options{Addr: hosts, Dialer: dial, ContextTimeoutEnabled: true})
		s.t.Cleanup(func() { _ = server.Close() })
		server.AddHook(hideInfoFromScripts(s.t))
		c, err := redisbackend.New(server, nil, quietly(opts)...)
		must(s.t, err)
		return linked(s.t, c, link)
	}
	if s.rules != "" {
		hosts = appUser.name + ":" + appUser.password + "@" + hosts
	}
	return linked(s.t, openWithDialer(s.t, s.backend()+"://"+hosts+"?"+s.params, dial, opts), link)
}

// openLinked returns a Client for a URL with the servers' real addresses.
func openLinked(t *testing.T, url string) linkedClient {
	link := faultproxy.NewDialer()
	return linked(t, openWithDialer(t, url, link.Dial, nil), link)
}

// linked closes the link first, so that the Client does not wait for one that is cut.
func linked(t testing.TB, c *distlock.Client, link *faultproxy.Proxy) linkedClient {
	t.Cleanup(func() { _, _ = link.Close(), c.Close() })
	return linkedClient{c, link}
}

func openWithDialer(t testing.TB, url string, dial dialer, opts []distlock.Option) (c *distlock.Client) {
	u, err := serverurl.Parse(url)
	must(t, err)
	u.Dial = dial
	must(t, u.Open(t.Context(), func(d driver.Driver) (err error) {
		c, err = distlock.New(d, quietly(opts)...)
		return err
	}))
	return c
}

func quietly(opts []distlock.Option) []distlock.Option {
	return append([]distlock.Option{distlock.WithLogger(slog.New(slog.DiscardHandler))}, opts...)
}

// hideInfoFromScripts returns a hook that makes scripts call an unknown command in place of INFO.
func hideInfoFromScripts(t testing.TB) redis.Hook {
	var digests sync.Map // of a script -> that of its changed text
	t.Cleanup(func() {
		for range digests.Range {
			return
		}
		t.Error("no script has called INFO, so the test proves nothing")
	})
	return redistest.BeforeEach(func(cmd redis.Cmder) {
		switch args := cmd.Args(); cmd.Name() {
		case "eval", "script":
			i := map[string]int{"eval": 1, "script": len(args) - 1}[cmd.Name()]
			text := fmt.Sprint(args[i])
			if changed := strings.ReplaceAll(text, "'INFO'", "'NOSUCH'"); changed != text {
				digests.Store(redis.NewScript(text).Hash(), redis.NewScript(changed).Hash())
				args[i] = changed
			}
		case "evalsha":
			if digest, ok := digests.Load(args[1]); ok {
				args[1] = digest
			}
		}
	})
}
