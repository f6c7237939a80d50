package redisbackend

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

func clientFromURL(t *testing.T, url string) *distlock.Client {
	t.Helper()
	c, err := distlock.Open(t.Context(), url)
	expect.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func TestFewConnectionsAfterBurst(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	addr := testbed.Redis(t, testbed.Own()).Addr()
	redistest.FewConnections(t, clientFromURL(t, "redis://"+addr+"?client_name=burst"), clientFromURL(t, "redis://"+addr), open(t, addr, nil).raw)
}

func TestConnectionOutlivesCaller(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	addr := testbed.Redis(t, testbed.Own()).Addr()
	redistest.ConnectionOutlivesCaller(t, clientFromURL(t, "redis://"+addr+"?client_name=slow&pool_size=20"), open(t, addr, nil).raw)
}

func TestRenewalPassesDeadConnections(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	redistest.RenewalPassesDeadConnections(t, "redis://"+testbed.Redis(t, testbed.Own()).Addr())
}

func TestRenewalPassesDeadConnectionsOfAShard(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	redistest.RenewalPassesDeadConnections(t, "redis+cluster://"+testbed.RedisCluster(t, 0).Addrs()[0])
}

func TestCallPassesResetConnections(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, url := range map[string]func(*testing.T) string{
		"one server": func(t *testing.T) string { return "redis://" + testbed.Redis(t, testbed.Own()).Addr() },
		"Cluster":    func(t *testing.T) string { return "redis+cluster://" + testbed.RedisCluster(t, 0).Addrs()[0] },
		"Sentinel": func(t *testing.T) string {
			set := testbed.RedisSentinel(t)
			return "redis+sentinel://" + strings.Join(set.Addrs(), ",") + "/" + set.MasterName()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			redistest.CallPassesResetConnections(t, url(t), func(u *serverurl.URL) (driver.Driver, []*redis.Client) {
				b, err := driverFor(u)
				expect.NoError(t, err)
				primary, single := b.conn.Client.(*redis.Client)
				if !single {
					primary = b.conn.Primary(t.Context(), b.layout.Lock("n"))
				}
				return b, []*redis.Client{primary}
			})
		})
	}
}

// Close reports the releases that it could not make.
func TestUnsentAttemptNeedsNoRelease(t *testing.T) {
	t.Parallel()
	proxy := testbed.Redis(t).Proxy(t)
	c := clientFromURL(t, "redis://"+proxy.Addr()+"?conn_max_lifetime=1ns") // each request needs a new connection
	expect.NoError(t, c.Ping(t.Context()))
	proxy.Close()
	if _, err := c.TryLock(t.Context(), "n"); err == nil {
		t.Error("TryLock has succeeded without a server")
	}
	expect.NoError(t, c.Close())
}

func TestMonitorOpensFewConnections(t *testing.T) {
	t.Parallel()
	c := redis.NewClient(&redis.Options{Addr: testbed.Redis(t).Addr()})
	defer c.Close()
	s := server{c: c}
	want := func(state string, asks bool) {
		t.Helper()
		if s.mayAsk() != asks {
			t.Errorf("%s: the monitor asks: %t", state, !asks)
		}
	}
	want("no connection", true)
	s.failedAt = time.Now().Add(time.Hour)
	want("no connection, after a failure", false)
	expect.NoError(t, c.Ping(t.Context()).Err())
	want("an idle connection", true)
	taken := c.Conn()
	defer taken.Close()
	expect.NoError(t, taken.Ping(t.Context()).Err())
	want("a connection that hangs", false)
}

func TestIdleConnectionsAreNotUsedAgain(t *testing.T) {
	for _, url := range []string{"redis://127.0.0.1:1", "redis+sentinel://127.0.0.1:1/primary", "redis+cluster://127.0.0.1:1"} {
		for query, want := range map[string]time.Duration{"": 3 * time.Minute, "?conn_max_idle_time=1h": time.Hour} {
			u, err := serverurl.Parse(url + query)
			expect.NoError(t, err)
			c, _, err := clientFor(u)
			expect.NoError(t, err)
			var got time.Duration
			switch c := c.(type) {
			case *redis.Client:
				got = c.Options().ConnMaxIdleTime
			case *redis.ClusterClient:
				got = c.Options().ConnMaxIdleTime
			}
			if expect.NoError(t, c.Close()); got != want {
				t.Errorf("%s: the limit is %v, want %v", url+query, got, want)
			}
		}
	}
}

func TestMaxClients(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, test := range map[string]struct {
		option testbed.Option
		url    string // with the address as *
		want   string
	}{
		"plain":    {testbed.Own(), "redis://*", "max number of clients reached"},
		"password": {testbed.RedisPassword("secret"), "redis://:secret@*", "max number of clients reached"},
		"own pool": {testbed.Own(), "redis://*?protocol=2&pool_size=5", "max number of clients reached"},
		"TLS":      {testbed.RedisTLS(), "rediss://*?skip_verify=true&max_retries=-1", "maxclients"},
	} {
		t.Run(name, func(t *testing.T) {
			s := testbed.Redis(t, testbed.Own(), test.option)
			admin := redis.NewClient(&redis.Options{Addr: s.Addr(), Password: s.Password(), TLSConfig: s.TLSConfig()})
			defer admin.Close()
			expect.NoError(t, admin.ConfigSet(t.Context(), "maxclients", "1").Err())
			c := clientFromURL(t, strings.Replace(test.url, "*", s.Addr(), 1))
			if _, err := c.TryLock(t.Context(), "n"); err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("TryLock: %v, want %q", err, test.want)
			}
			if name == "plain" { // a program's own client; the error depends on when the server closes the connection
				eventually(t, "the error names the cause", func() bool {
					return strings.Contains(fmt.Sprint(open(t, s.Addr(), nil).check()), "maxclients")
				})
			}
			expect.NoError(t, admin.ConfigSet(t.Context(), "maxclients", "100").Err())
			mustLock(t, c, "n")
		})
	}
}

func TestURLConfiguresPool(t *testing.T) {
	for query, configures := range map[string]bool{"": false, "conn_max_idle_time=1m": false, "pool_size=7": true, "max_idle_conns=9": true} {
		u, err := serverurl.Parse("redis://127.0.0.1:1?" + query)
		expect.NoError(t, err)
		c, _, err := clientFor(u)
		expect.NoError(t, err)
		if separate := c.PoolStats().PipelineStats != nil; separate != configures {
			t.Errorf("%q: pipelines have their own pool: %t", query, separate)
		}
		expect.NoError(t, c.Close())
	}
}
