//go:build deployments

package deployments

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
)

const (
	stallFleet = 300
	stallTTL   = 15 * time.Second
)

// A member of a fleet holds one lock, and takes others briefly.
type member struct {
	call func(name string) error
	lost func() bool
}

// A stallResult says what a fleet has suffered from a stall.
type stallResult struct{ lost, connections, calls, failed, failedLater int }

// TestFleetInShortStall pauses a Redis whose TLS handshakes are costly. Holders show themselves several times a second,
// but must not cause more connections than those with a chosen quarantine, which do not. The plain recipe is a control.
func TestFleetInShortStall(t *testing.T) {
	skipWithRaceDetector(t)
	for _, site := range []stallSite{{"loopback", 0, "noeviction"}, {"distant", 20 * time.Millisecond, "noeviction"}, {"cache", 0, "allkeys-lru"}} {
		t.Run(site.name, func(t *testing.T) {
			site.run(t, "plain", plainMember)
			silent := site.run(t, "chosen", lockingMember("&quarantine=15s"))
			got := site.run(t, "default", lockingMember(""))
			if got.lost > 0 || got.failedLater > 0 {
				t.Errorf("%d locks are lost, and %d calls have failed long after the stall", got.lost, got.failedLater)
			}
			if limit := silent.connections + stallFleet/10; got.connections > limit { // the calls come at other moments in each run
				t.Errorf("%d new connections, want at most %d", got.connections, limit)
			}
		})
	}
}

type stallSite struct {
	name      string
	roundTrip time.Duration
	policy    string
}

type newMember func(t *testing.T, addr string, dial dialer, held string) member

func (site stallSite) run(t *testing.T, name string, join newMember) (r stallResult) {
	t.Run(name, func(t *testing.T) {
		server := testbed.Redis(t, testbed.Own(), testbed.Process(), testbed.Direct(), testbed.RedisTLS(), testbed.RedisArgs("--maxmemory-policy", site.policy))
		endQuarantine(t, "distlock", server)
		useLargeKey(t, server)
		addr, link := server.Addr(), faultproxy.NewDialer()
		t.Cleanup(func() { _ = link.Close() })
		dial := link.Dial
		if link.Delay(site.roundTrip / 2); site.roundTrip > 0 {
			addr = faultproxy.Remote(addr)
			dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
				return link.Dial(ctx, network, faultproxy.Local(addr))
			}
		}
		members := make([]member, cmp.Or(*fleetFlag, stallFleet))
		for i := range members {
			members[i] = join(t, addr, dial, fmt.Sprint("held-", i))
		}

		var names atomic.Int64
		serve := func(length time.Duration) (calls, failed int) {
			ctx, cancel := context.WithTimeout(t.Context(), length)
			defer cancel()
			first, failures := names.Load(), new(atomic.Int64)
			stream(ctx, len(members)/5, func() {
				n := int(names.Add(1))
				if members[n*7%len(members)].call(fmt.Sprint("order-", n)) != nil {
					failures.Add(1)
				}
			})
			return int(names.Load() - first), int(failures.Load())
		}
		serve(5 * time.Second)
		before := link.Stats().Conns
		var stall sync.WaitGroup
		stall.Go(func() { pauseFor(t, server, longPause) })
		r.calls, r.failed = serve(18 * time.Second)
		stall.Wait()
		_, r.failedLater = serve(5 * time.Second)
		r.connections = link.Stats().Conns - before
		r.lost = len(slices.DeleteFunc(members, func(m member) bool { return !m.lost() }))
		t.Logf("%d connections before the stall; then %+v", before, r)
	})
	return r
}

// useLargeKey gives a server a certificate with which each handshake takes it several milliseconds.
func useLargeKey(t *testing.T, s *testbed.Server) {
	key, err := rsa.GenerateKey(rand.Reader, 4096)
	must(t, err)
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour)}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	must(t, err)
	file := filepath.Join(t.TempDir(), "server.pem")
	must(t, os.WriteFile(file, slices.Concat(
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}),
		pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})), 0o600))
	do(t, []*testbed.Server{s}, "CONFIG", "SET", "tls-cert-file", file, "tls-key-file", file)
}

func lockingMember(params string) newMember {
	return func(t *testing.T, addr string, dial dialer, held string) member {
		url := fmt.Sprintf("rediss://%s?skip_verify=true%s", addr, params)
		c := openWithDialer(t, url, dial, []distlock.Option{distlock.WithTTL(stallTTL)})
		t.Cleanup(func() { _ = c.Close() })
		lock := keep(t, c, held)
		return member{
			call: func(name string) error { return takeBriefly(t, c, name) },
			lost: func() bool { return lock.Err() != nil },
		}
	}
}

// plainMember uses SET NX, and renews its lock three times in a TTL.
func plainMember(t *testing.T, addr string, dial dialer, held string) member {
	c := redis.NewClient(&redis.Options{Addr: addr, ContextTimeoutEnabled: true, Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return tls.Client(conn, &tls.Config{InsecureSkipVerify: true}), nil
	}})
	var renewals sync.WaitGroup
	t.Cleanup(func() { _ = c.Close(); renewals.Wait() })
	must(t, c.SetNX(t.Context(), held, "owner", stallTTL).Err())
	renewals.Go(func() {
		for task.Sleep(t.Context(), stallTTL/3) {
			c.PExpire(t.Context(), held, stallTTL)
		}
	})
	return member{
		call: func(name string) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return cmp.Or(c.SetNX(ctx, name, "owner", stallTTL).Err(), c.Del(t.Context(), name).Err())
		},
		lost: func() bool { return c.Exists(t.Context(), held).Val() == 0 },
	}
}
