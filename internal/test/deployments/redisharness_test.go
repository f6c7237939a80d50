//go:build deployments

package deployments

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/conformance"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/redistest"
)

// redisHarness runs conformance cases on a deployment of redisbackend or redlockbackend. It is no
// DriverOpener, since the backends do not export their drivers.
type redisHarness struct {
	backendtest.Network
	d         redisDeployment
	prefix    string
	caps      driver.Capabilities
	primaries func(t testing.TB, key string) []*testbed.Server
}

var (
	_ conformance.Expirer     = (*redisHarness)(nil)
	_ conformance.Partitioner = (*redisHarness)(nil)
	_ conformance.Delayer     = (*redisHarness)(nil)
	_ conformance.Revoker     = (*redisHarness)(nil)
)

// newHarness returns a harness. primaries returns the servers on which a key can be deleted.
func (d redisDeployment) newHarness(t *testing.T, primaries func(t testing.TB, key string) []*testbed.Server) *redisHarness {
	caps := capabilities(t, d.backend)
	caps.Sharing = caps.Sharing && d.program != redis60
	prefix := d.prefix + ":" + rand.Text() // the documented ACL rules cover these keys
	endQuarantine(t, prefix, d.servers...)
	return &redisHarness{d: d, prefix: prefix, caps: caps, primaries: primaries}
}

func (h *redisHarness) Capabilities() driver.Capabilities { return h.caps }

// NewClient connects each Client through its own proxies. The short ReadTimeout limits how long
// Close waits for unanswered requests.
func (h *redisHarness) NewClient(t testing.TB, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	r := newRoutes(t, slices.Concat(h.d.servers, h.d.sentinels, h.d.proxies))
	o := h.d.clientOptions()
	o.ReadTimeout, o.Dialer = time.Second, r.redisDialer(o.TLSConfig)
	c, err := h.d.newClient(t, o, h.prefix, opts)
	must(t, err)
	h.Add(c, r.proxies()...)
	return c
}

func (h *redisHarness) NewRevocableClient(t testing.TB, opts ...distlock.Option) (*distlock.Client, func()) {
	t.Helper()
	o := h.d.clientOptions()
	o.Username, o.Password = rand.Text(), rand.Text()
	var admins []redis.UniversalClient
	for _, s := range h.d.servers {
		a := admin(t, s)
		rules := h.d.program.accepted([]string{"on", ">" + o.Password, "~*", "&*", "+@all"})
		must(t, a.ACLSetUser(t.Context(), o.Username, rules...).Err())
		admins = append(admins, a)
	}
	c, err := h.d.newClient(t, o, h.prefix, opts)
	must(t, err)
	return c, func() {
		for _, a := range admins {
			must(t, a.ACLDelUser(context.WithoutCancel(t.Context()), o.Username).Err())
		}
	}
}

func (h *redisHarness) Expire(t testing.TB, name string) {
	t.Helper()
	key := h.d.key(h.prefix, name)
	var admins []redis.UniversalClient
	for _, s := range h.primaries(t, key) {
		admins = append(admins, admin(t, s))
	}
	if len(admins) > 1 {
		redistest.ExpireOnNodes(t, admins, key)
	} else {
		must(t, admins[0].Del(t.Context(), key).Err())
	}
}

// redisDialer returns a Dialer for go-redis, which then leaves TLS to it.
func (r routes) redisDialer(config *tls.Config) func(ctx context.Context, network, addr string) (net.Conn, error) {
	proxies := faultproxy.Routes{}
	for addr, p := range r {
		proxies[addr] = p.Addr()
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if strings.HasPrefix(addr, ":") {
			addr = "127.0.0.1" + addr // with RouteByLatency, go-redis drops the host of a loopback address
		}
		conn, err := proxies.Dial(ctx, network, addr)
		if err != nil || config == nil {
			return conn, err
		}
		return tls.Client(conn, config), nil
	}
}
