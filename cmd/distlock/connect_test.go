//go:build linux || darwin

package main

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"example.com/distlock"
	"example.com/distlock/etcdbackend"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
	"example.com/distlock/redisbackend"
	"example.com/distlock/redlockbackend"
	"example.com/distlock/zkbackend"
)

// Package serverurl tests the syntax of URLs, and package deployments Sentinel and Cluster.

// serverURLs returns the URL of a shared server for each backend.
func serverURLs(t *testing.T) []string {
	return []string{redisURL(t), "redlock://" + strings.Join(redlockAddrs(t), ", "), "zookeeper://" + zooKeeperAddr(t), "etcd://" + etcdAddr(t)}
}

func zooKeeperAddr(t *testing.T) string { return testbed.ZooKeeper(t, 1).Addrs()[0] }
func etcdAddr(t *testing.T) string      { return testbed.Etcd(t, 1).Addrs()[0] }

func redlockAddrs(t *testing.T) (addrs []string) {
	for _, n := range testbed.RedisNodes(t, 3) {
		addrs = append(addrs, n.Addr())
	}
	return addrs
}

func etcdClient(t *testing.T) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{etcdAddr(t)}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func schemeOf(url string) string {
	scheme, _, _ := strings.Cut(url, ":")
	return scheme
}

// A URL must reach the locks of a service that builds its Client from options.
func TestURLMatchesOptions(t *testing.T) {
	t.Parallel()
	node := func(addr string, db int) redis.UniversalClient {
		c := redis.NewClient(&redis.Options{Addr: addr, DB: db})
		t.Cleanup(func() { c.Close() })
		return c
	}
	var nodes []redis.UniversalClient
	for _, addr := range redlockAddrs(t) {
		nodes = append(nodes, node(addr, 0))
	}
	etcd := etcdClient(t)
	service := func(c *distlock.Client, err error) *distlock.Client {
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	root := func(root string) *distlock.Client {
		return service(zkbackend.New([]string{zooKeeperAddr(t)}, &zkbackend.Options{Root: root}))
	}
	urls, addr := serverURLs(t), testbed.Redis(t).Addr()
	for url, c := range map[string]*distlock.Client{
		urls[0]:                          service(redisbackend.New(node(addr, 0), nil)),
		urls[0] + "/1?prefix=my:app":     service(redisbackend.New(node(addr, 1), &redisbackend.Options{Prefix: "my:app"})),
		urls[0] + "?DB=2&dial_timeout=0": service(redisbackend.New(node(addr, 2), nil)),
		urls[1]:                          service(redlockbackend.New(nodes, nil)),
		urls[1] + "?prefix=app":          service(redlockbackend.New(nodes, &redlockbackend.Options{Prefix: "app"})),
		urls[2]:                          root(""),
		urls[2] + "/apps/billing/":       root("/apps/billing/distlock"),
		urls[2] + "?prefix=app":          root("/app"),
		urls[2] + "/a?prefix=/b/c/":      root("/a/b/c"),
		urls[2] + "/top?prefix=/":        root("/top"),
		urls[3]:                          service(etcdbackend.New(etcd, nil)),
		urls[3] + "?prefix=/my+app":      service(etcdbackend.New(etcd, &etcdbackend.Options{Prefix: "/my app"})),
	} {
		name := testbed.Name(t)
		lock := mustLock(t, c, name)
		if _, err := dial(t, url).TryLock(t.Context(), name); !errors.Is(err, distlock.ErrHeld) {
			t.Errorf("%s: %v, want ErrHeld", url, err)
		}
		lock.Unlock()
	}
}

func TestURLCredentials(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server := testbed.Redis(t, testbed.Own(), testbed.RedisMutualTLS(), testbed.RedisPassword("s/cret"))
	skipFirstPause(t, server)
	url, file := server.Addr()+"?"+server.TLSParams(t, "app").Encode(), writeFile(t, t.TempDir(), "password", "s/cret\r\n")
	mustLock(t, dial(t, "rediss://:s%2Fcret@"+url), "a")
	mustLock(t, dial(t, "redlocks://"+url+"&password_file="+file), "b")
	mustLock(t, dial(t, "rediss://"+url+"&password_file="+file+"&ca_file=&skip_verify=True"), "c")
	do := func(params, says string) {
		operator(t, "rediss://:s%2Fcret@"+url+params)(exitError, says, "inspect", "a")
	}
	do("&ca_file=", "give the server's authority as ca_file") // macOS has other words for the cause
	do("&server_name=other", "other")
}

// With credentials, nodes are private unless the URL has an ACL.
func TestURLWithACL(t *testing.T) {
	t.Parallel()
	for params, want := range map[string]error{"": zk.ErrNoAuth, "&acl=World:anyone:CDRWA": distlock.ErrHeld} {
		url := ownURL(t, zooKeeperAddr(t))
		mustLock(t, dial(t, "zookeeper://app:password@"+url+params), "job")
		if _, err := dial(t, "zookeeper://"+url).TryLock(t.Context(), "job"); !errors.Is(err, want) {
			t.Errorf("%q: a client without credentials got %v, want %v", params, err, want)
		}
	}
}

type closeReporter struct {
	net.Conn
	closed func()
}

func (c closeReporter) Close() error {
	c.closed()
	return c.Conn.Close()
}

func TestCloseClosesConnections(t *testing.T) {
	t.Parallel()
	together(t, serverURLs(t), schemeOf, func(t *testing.T, url string) {
		u, err := parseServer(url)
		if err != nil {
			t.Fatal(err)
		}
		var open atomic.Int32
		u.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			open.Add(1)
			return closeReporter{conn, sync.OnceFunc(func() { open.Add(-1) })}, nil
		}
		ctx, cancel := context.WithCancel(t.Context())
		c, err := (&job{runArgs: &runArgs{ttl: 9 * time.Second}, url: u}).connect(ctx)
		if cancel(); err != nil { // the Client must outlive ctx
			t.Fatal(err)
		}
		lock := mustLock(t, c, testbed.Name(t))
		if open.Load() == 0 {
			t.Error("Dial was not used")
		}
		if err := errors.Join(lock.Unlock(), c.Close()); err != nil {
			t.Error(err)
		}
		eventually(t, "all connections are closed", func() bool { return open.Load() == 0 })
	})
}

func TestRunTakesTTLFromURL(t *testing.T) {
	t.Parallel()
	server := redisURL(t) + "?ttl=3m" // the refusal of a long grace shows the TTL
	startRun(t, server, "-grace", "1h", "job", "--", "true").exits(exitUsage, "quarantine=3m")
	startRun(t, server, "-grace", "1h", "-ttl", "120", "job", "--", "true").exits(exitUsage, "quarantine=2m")
}

func TestServerMissing(t *testing.T) {
	t.Setenv(serverVariable, "\n")
	if code, _, errs := program(t.Context(), "list"); code != exitUsage || !strings.Contains(errs, "set -server or DISTLOCK_SERVER") {
		t.Errorf("exit code %d, want %d and the fix\n%s", code, exitUsage, errs)
	}
	operator(t, "memory://")(exitUsage, "one process", "list")
}
