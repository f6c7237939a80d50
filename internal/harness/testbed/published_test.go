//go:build unix

package testbed

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

// needPublished keeps a test from publishing ports unless the user or the engine wants that; see the package's
// documentation for the risk.
func needPublished(t *testing.T) {
	t.Helper()
	needContainers(t)
	if !mainBed.open(t).Published() {
		t.Skip("needs " + networkVar + "=published")
	}
}

// The network "none" gives a container another loopback interface, as Docker Desktop does.
func TestContainersPublishPortsIfTheyMust(t *testing.T) {
	tier.Slow(t)
	needPublished(t)
	t.Setenv("XDG_CACHE_HOME", t.TempDir()) // no failure is on record there
	t.Setenv(networkVar, "")
	ctx := t.Context()
	b, err := Open(ctx, Config{Provider: "auto", Log: io.Discard, hostNetwork: "none"})
	check(t, err)
	defer b.Close()
	if !b.Published() {
		t.Fatalf("the provider is %s, without published ports", b.Provider())
	}
	primary, replica, err := b.RedisPair(ctx)
	check(t, err)
	zooKeeper, err := b.ZooKeeper(ctx, 3, Cuttable())
	check(t, err)
	etcd, err := b.Etcd(ctx, 3, Cuttable())
	check(t, err)

	c := b.provider.(*containers)
	var published []string
	for _, ctr := range leftInEngine(t, c.slot.label()).containers {
		for _, p := range ctr.Ports {
			if p.PublicPort != 0 {
				published = append(published, fmt.Sprintf("%s:%d", p.IP, p.PublicPort))
			}
		}
		if mode := ctr.HostConfig.NetworkMode; mode != c.bridge && !strings.HasPrefix(mode, "container:") {
			t.Errorf("%s is on the network %s", ctr.Names, mode)
		}
	}
	want := slices.Concat([]string{primary.addr, replica.addr}, zooKeeper.Addrs(), etcd.Addrs())
	if slices.Sort(published); !slices.Equal(published, slices.Sorted(slices.Values(want))) {
		t.Errorf("the published addresses are %v, want %v", published, want)
	}

	for _, cluster := range []*Cluster{zooKeeper, etcd} {
		if err := cluster.Delay(time.Millisecond); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("Delay: %v, want ErrUnsupported", err)
		}
	}
	leader := etcd.Leader(t)
	leader.Pause(t)
	etcd.NextLeader(t, leader)
	leader.Restart(t, true)
	primary.Kill(t)
	if primary.Ping(ctx) == nil {
		t.Error("the port of a killed server counts as ready")
	}
	primary.Restart(t, false)

	check(t, b.Close())
	if err := primary.Fault().Restart(ctx, false); !errors.Is(err, errClosed) {
		t.Errorf("a restart after Close: %v", err)
	}
	if left := leftInEngine(t, c.slot.label()); len(left.containers)+len(left.networks) > 0 {
		t.Errorf("Close has left %+v", left)
	}
}

type engineContents struct {
	containers []container.Summary
	networks   []network.Summary
}

func leftInEngine(t *testing.T, label string) engineContents {
	t.Helper()
	docker, err := connectEngine(t.Context())
	check(t, err)
	defer docker.Close()
	ours := make(client.Filters).Add("label", label)
	containers, err := docker.ContainerList(t.Context(), client.ContainerListOptions{All: true, Filters: ours})
	check(t, err)
	networks, err := docker.NetworkList(t.Context(), client.NetworkListOptions{Filters: ours})
	check(t, err)
	return engineContents{containers.Items, networks.Items}
}

func TestContainersWithPublishedPortsEndWithProgram(t *testing.T) {
	if os.Getenv("TESTBED_HELPER") != "" {
		b, err := Open(t.Context(), Config{Provider: "containers", Log: io.Discard, network: "published"})
		check(t, err)
		s, err := b.Redis(t.Context())
		check(t, err)
		s.Pause(t)
		fmt.Println(b.slot.label())
		check(t, syscall.Kill(os.Getpid(), syscall.SIGKILL))
	}
	needPublished(t)
	if _, err := exec.LookPath("docker"); err != nil {
		t.Skip("the janitor needs the docker command")
	}
	t.Parallel()
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), "TESTBED_HELPER=1", "TMPDIR="+t.TempDir()) // so no other Bed gets this label
	out, _ := cmd.Output()
	label := strings.TrimSpace(string(out))
	dir, ok := strings.CutPrefix(label, labelKey+"=")
	if !ok {
		t.Fatalf("the program says %q", out)
	}
	expect.Within(startTimeout, 50*time.Millisecond)(t, "the janitor has ended", func() bool { return !exists(dir) })
	if left := leftInEngine(t, label); len(left.containers)+len(left.networks) > 0 {
		t.Errorf("the janitor has left %+v", left)
	}
}

// Whatever listens on all addresses of this machine also accepts connections at 127.0.0.2.
func TestContainersAndProcessesStayOnLoopback(t *testing.T) {
	tier.Slow(t)
	NeedsLinux(t, "it dials 127.0.0.2")
	t.Parallel()
	for name, start := range map[string]func(context.Context, *Bed, options) (*group, error){
		"redis nodes=1": func(ctx context.Context, b *Bed, o options) (*group, error) { return b.redisNodes(ctx, 1, o) },
		"zookeeper 3":   func(ctx context.Context, b *Bed, o options) (*group, error) { return b.zooKeeper(ctx, 3, o) },
		"etcd 3":        func(ctx context.Context, b *Bed, o options) (*group, error) { return b.etcd(ctx, 3, o) },
	} {
		for _, port := range mainBed.serve(t, name, nil, start).ports {
			if conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.2:", port)); err == nil {
				conn.Close()
				t.Errorf("%s: port %d is open on other addresses than 127.0.0.1", name, port)
			}
		}
	}
}

func TestContainersAndProcessesStopFollowing(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	primary, replica := RedisPair(t, Own())
	check(t, primary.order(ctx, "SET", "early", 1))
	expect.Within(startTimeout, time.Millisecond)(t, "the replica has the write", func() bool {
		n, _ := replica.send(ctx, "EXISTS", "early")
		return n == "1"
	})
	check(t, replica.Fault().StopFollowing(ctx))
	check(t, primary.order(ctx, "SET", "late", 1))
	if n, err := primary.send(ctx, "WAIT", 1, 100); n != "0" {
		t.Errorf("%s replicas have the later write: %v", n, err)
	}
	replica.Promote(t)
	if n, err := replica.send(ctx, "EXISTS", "early", "late"); n != "1" {
		t.Errorf("the replica has %s of the keys, want only the early one: %v", n, err)
	}
}

func TestUnknownNetwork(t *testing.T) {
	SkipIfShort(t)
	t.Setenv(networkVar, "publish")
	if _, err := Open(t.Context(), Config{Provider: "auto"}); err == nil || !strings.Contains(err.Error(), "choose host or published") {
		t.Errorf("got %v, want the choices", err)
	}
}
