//go:build deployments

package deployments

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"regexp"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/lib/core/task"
	"example.com/distlock/internal/test/expect"
)

const fleetSize = 200

// A pause of the leader must not make a fleet log in, since the hashes would keep the members from serving renewals.
func TestEtcdFleetWithPasswords(t *testing.T) {
	if expect.RaceEnabled() {
		t.Skip("with the race detector, so many Clients in one process would starve each other on two cores")
	}
	f := startEtcdFleet(t)
	// The test compares equal times, in which each Client renews twice.
	const window = 2 * defaultTTL / 3
	during := func(what string, fault func()) etcdLoad {
		before, end := f.load(t), time.After(window)
		fault()
		<-end
		l := f.load(t)
		l = etcdLoad{l.requests - before.requests, l.logins - before.logins, l.connections - before.connections}
		t.Logf("%s: %+v, and %d failed calls", what, l, f.failed.Swap(0))
		return l
	}
	quiet := during("quiet", func() {})
	for _, pause := range []time.Duration{800 * time.Millisecond, 3 * time.Second} {
		l := during(fmt.Sprint("pause of ", pause), func() {
			leader := f.cluster.Leader(t)
			leader.Pause(t)
			time.Sleep(pause)
			leader.Resume(t)
		})
		if l.logins > 0 || l.requests > 3*(quiet.requests+fleetSize) || l.connections > 3*(quiet.connections+fleetSize) {
			t.Errorf("a pause of %v has multiplied the load", pause)
		}
	}
	f.held.checkRenewed(t, defaultTTL, "after the pauses")

	// The locks outlast this only if the members have the CPU time for all hashes within half the TTL.
	l := during("all tokens revoked", func() {
		_, err := f.root.UserChangePassword(t.Context(), appUser.name, appUser.password)
		must(t, err)
	})
	if l.logins > 3*fleetSize {
		t.Errorf("%d logins of %d Clients", l.logins, fleetSize)
	}
	f.held.checkRenewed(t, defaultTTL, "after the logins")
}

// In an etcdFleet, each Client holds one lock, and takes another about every two seconds. Half of them come from a URL.
type etcdFleet struct {
	etcdDeployment
	routes routes
	held   holders
	failed atomic.Int64
}

func startEtcdFleet(t *testing.T) *etcdFleet {
	dice := expect.NewDice(t)
	f := &etcdFleet{etcdDeployment: etcdSetup{program: newestEtcd, login: byPassword}.start(t)}
	f.routes = newRoutes(t, f.cluster.Servers())
	config := f.config(appUser)
	for i, addr := range config.Endpoints {
		config.Endpoints[i] = f.routes[addr].Addr()
	}
	url := address{scheme: "etcd", hosts: config.Endpoints}.url(t, appUser, f.cluster.Servers()[0])
	silent := distlock.WithLogger(slog.New(slog.DiscardHandler))
	clients := make([]*distlock.Client, fleetSize)
	for i := range clients {
		if i%2 == 0 {
			clients[i] = openURL(t, url, silent)
		} else {
			clients[i] = openEtcd(t, config, silent)
		}
		f.held = append(f.held, keep(t, clients[i], fmt.Sprint("held-", i)))
	}
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	for _, c := range clients {
		wg.Go(func() {
			for task.Sleep(t.Context(), dice.Duration(4*time.Second)) {
				nothing := func(context.Context, *distlock.Lock) error { return nil }
				if distlock.Do(t.Context(), c, fmt.Sprint(dice.IntN(fleetSize)), nothing, distlock.WithWait(5*time.Second)) != nil {
					f.failed.Add(1)
				}
			}
		})
	}
	return f
}

type etcdLoad struct{ requests, logins, connections int }

var receivedMessages = regexp.MustCompile(`grpc_server_msg_received_total\{grpc_method="(\w+)".*\} (\S+)`)

// load returns what the members have received since their start.
func (f *etcdFleet) load(t *testing.T) (l etcdLoad) {
	for addr, proxy := range f.routes {
		l.connections += proxy.Stats().Conns
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+addr+"/metrics", http.NoBody)
		must(t, err)
		req.Close = true
		resp, err := http.DefaultClient.Do(req)
		must(t, err)
		metrics, err := io.ReadAll(resp.Body)
		must(t, err)
		must(t, resp.Body.Close())
		for _, m := range receivedMessages.FindAllStringSubmatch(string(metrics), -1) {
			n, err := strconv.ParseFloat(m[2], 64)
			must(t, err)
			if l.requests += int(n); m[1] == "Authenticate" {
				l.logins += int(n)
			}
		}
	}
	if l.logins < fleetSize {
		t.Fatalf("the metrics show only %d logins", l.logins)
	}
	return l
}
