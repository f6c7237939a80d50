package zkbackend

import (
	"context"
	"crypto/tls"
	"net"
	"strings"
	"testing"

	"example.com/distlock/internal/harness/testbed"
)

func TestServerStrings(t *testing.T) {
	for _, c := range []struct {
		list []string
		root string
		want string // the servers and the root
	}{
		{[]string{"a:1,b:2/app"}, "", "a:1 b:2 /app/distlock"},
		{[]string{"a:1", "b:2/app"}, "/locks", "a:1 b:2 /app/locks"},
		{[]string{"a:1/x/y", "b:2/x/y/"}, "", "a:1 b:2 /x/y/distlock"},
		{[]string{"a/app,b/app"}, "/", "a:2181 b:2181 /app"},
		{[]string{" a , b:2,\t[::1] /app\n", ""}, "", "a:2181 b:2 [::1]:2181 /app/distlock"},
		{[]string{"a,b/,"}, "", "a:2181 b:2181 /distlock"},
	} {
		b, err := newBackend(c.list, &Options{Root: c.root})
		if err != nil {
			t.Errorf("%q: %v", c.list, err)
		} else if got := strings.Join(b.servers, " ") + " " + b.layout.root; got != c.want {
			t.Errorf("%q: %s, want %s", c.list, got, c.want)
		}
	}
}

// A client with a chroot and one with the full path contend for the same locks.
func TestChroot(t *testing.T) {
	t.Parallel()
	p, addr := proxied(t)
	chroot := testRoot(t)
	mustAcquire(t, newSession(t, "", p.Addr()+", "+addr+chroot), "a")
	mustBeHeld(t, newSession(t, chroot+"/distlock", addr), "a")
}

// One name has the addresses of all servers. The client's server freezes, and later a new
// one replaces them all.
func TestOneNameForAllServers(t *testing.T) {
	t.Parallel()
	serverTLS, clientTLS := certificate(t, "zk.test")
	for name, c := range map[string]struct{ server, client *tls.Config }{"plain": {}, "TLS": {serverTLS, clientTLS}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fronts, port := frontsOnOnePort(t, patient(t).Addr(), c.server, "127.0.0.1", "127.0.0.2", "127.0.0.3")
			dns := testbed.DNS(t, "127.0.0.1", "127.0.0.2")
			b := newTestBackend(t, &Options{Root: testRoot(t), TLS: c.client}, "zk.test.:"+port)
			b.resolver = dns.Resolver()
			b.server.Store(0)
			s := mustOpen(t, b, patientTTL)
			l := mustAcquire(t, s, "a")
			fronts[0].Cut()
			mustRenew(t, s)
			dns.Set("127.0.0.3")
			fronts[1].Cut()
			mustRelease(t, l)
		})
	}
}

// The user's Dial may need the name: for a certificate, a proxy, or a resolver of its own.
func TestDialGetsTheName(t *testing.T) {
	t.Parallel()
	addr := single(t)
	dial := func(ctx context.Context, network, server string) (net.Conn, error) {
		if server != "localhost:2181" {
			t.Errorf("Dial got %q", server)
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	newSessionWith(t, &Options{Root: testRoot(t), Dial: dial}, "localhost")
}

func TestServerWithScheme(t *testing.T) {
	if _, _, err := parseServers([]string{"zookeeper://zk-1:2181/app"}); !mentions(err, "scheme") {
		t.Errorf("%v, want an error that names the scheme", err)
	}
}

func TestServerErrorHidesPassword(t *testing.T) {
	for _, server := range []string{"app:secret@zk-1", "app:secret@zk-1:2181", "zookeeper://app:secret@zk-1/app"} {
		if _, _, err := parseServers([]string{server}); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v, want an error without the password", server, err)
		}
	}
}
