package testbed

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"testing"

	"example.com/distlock/internal/test/tier"
)

func needContainers(t *testing.T) {
	t.Helper()
	if mainBed.open(t).Provider() != "containers" {
		t.Skip("needs DISTLOCK_TESTBED=containers")
	}
}

func checkWidth(t *testing.T, log string) {
	t.Helper()
	for line := range strings.SplitSeq(log, "\n") {
		if len(line) > 100 {
			t.Errorf("a line has %d columns: %s", len(line), line)
		}
	}
}

// A server that refuses REPLICAOF stands in for one whose ports are forwarded only inwards.
func TestCallBack(t *testing.T) {
	t.Parallel()
	addr := Redis(t, Own(), Process()).Addr()
	check(t, callBack(t.Context(), addr))
	err := tell(t.Context(), addr, "ACL SETUSER default -replicaof\r\n")
	check(t, err)
	if callBack(t.Context(), addr) == nil {
		t.Error("no error, although the server has not connected")
	}
}

// If the user has chosen a network, auto uses neither the other one nor processes.
func TestContainersUnreachable(t *testing.T) {
	tier.Slow(t)
	needContainers(t)
	t.Parallel()
	const says = "cannot be reached at 127.0.0.1"
	b, err := Open(t.Context(), Config{Provider: "auto", network: "host", hostNetwork: "none"})
	if err == nil {
		defer b.Close()
	}
	if !errors.As(err, new(*MissingError)) || !strings.Contains(err.Error(), says) {
		t.Errorf("got %v, want %q", err, says)
	}
}

func TestContainersLeaveSomeServersToProcesses(t *testing.T) {
	tier.Slow(t)
	needContainers(t)
	for name, start := range map[string]func(*testing.T) *Server{
		"Redis": func(t *testing.T) *Server { return Redis(t, Own(), Process()) },
		"etcd":  func(t *testing.T) *Server { return Etcd(t, 1, Own(), Process()).Servers()[0] },
		"ZooKeeper with a snapshot": func(t *testing.T) *Server {
			return ZooKeeper(t, 1, Own(), ZooKeeperCounters(map[string]int32{"/a": 7})).Servers()[0]
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := start(t)
			if _, ok := s.inst.(*process); !ok {
				t.Errorf("the server is a %T, want a process", s.inst)
			}
		})
	}
}

func TestContainersForOwnServers(t *testing.T) {
	tier.Slow(t)
	needContainers(t)
	for _, k := range kinds {
		t.Setenv(images[k].variable, "")
	}
	b, err := Open(t.Context(), Config{Provider: "auto", Log: io.Discard})
	check(t, err)
	defer b.Close()
	_, err = b.local(t.Context()) // while PATH is complete
	check(t, err)
	for name, c := range map[string]struct {
		variable, value string
		wantContainer   bool
	}{
		"installed Redis": {"DISTLOCK_IMAGE_REDIS", "", false},
		"missing Redis":   {"PATH", t.TempDir(), true},
		"chosen image":    {"DISTLOCK_IMAGE_REDIS", "mine", true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(c.variable, c.value)
			g := serveOn(t, b, "redis", []Option{Own()}, func(ctx context.Context, b *Bed, o options) (*group, error) {
				return b.redisNodes(ctx, 1, o)
			})
			if _, got := g.servers[0].inst.(*ctr); got != c.wantContainer {
				t.Errorf("the server runs in a container: %v, want %v", got, c.wantContainer)
			}
		})
	}
}

// The release of Debian decides which Redis and ZooKeeper the local images contain.
func TestContainersVersions(t *testing.T) {
	needContainers(t)
	for _, c := range []struct {
		server          *Server
		request, prefix string
	}{
		{Redis(t), "INFO server\r\nQUIT\r\n", "redis_version:"},
		{ZooKeeper(t, 1).Servers()[0], "srvr", "Zookeeper version: "},
	} {
		k := c.server.kind
		if os.Getenv(images[k].variable) != "" {
			continue
		}
		reply, err := askAll(t.Context(), noTLS, c.server.addr, c.request, func(string) bool { return false })
		if !strings.Contains(reply, c.prefix+k.version()+".") {
			t.Errorf("images/versions names %s %s, but the server says %.80q, %v", k, k.version(), reply, err)
		}
	}
}

func TestEtcdVersion(t *testing.T) {
	mod, err := etcdModule.ReadFile("etcdserver/go.mod.txt")
	check(t, err)
	if want := "go.etcd.io/etcd/server/v3 v" + kindEtcd.version(); !strings.Contains(string(mod), want+"\n") {
		t.Errorf("etcdserver/go.mod.txt does not require %s, the version in images/versions", want)
	}
}
