package zkbackend

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/go-zookeeper/zk"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

func TestInvalidArguments(t *testing.T) {
	good := []string{"127.0.0.1:2181"}
	for _, c := range []struct {
		name    string
		servers []string
		opts    *Options
		says    string
	}{
		{"no servers", nil, nil, "servers"},
		{"empty list", []string{}, nil, "servers"},
		{"empty address", []string{" , "}, nil, "at least one"},
		{"no commas", []string{"zk-1 zk-2"}, nil, "commas"},
		{"no brackets", []string{"::1"}, nil, "brackets"},
		{"URL", []string{"zookeeper://zk-1"}, nil, "servers[0]"},
		{"no host", []string{":2181"}, nil, "host:port"},
		{"port 0", []string{"zk-1:0"}, nil, "port"},
		{"port too large", []string{"zk-1:65536"}, nil, "port"},
		{"port is a name", []string{"zk-1:zookeeper"}, nil, "port"},
		{"only a chroot", []string{"/a"}, nil, "host:port"},
		{"two chroots", []string{"zk-1/a", "zk-2/b"}, nil, `chroot "/a"`},
		{"chroot before the last server", []string{"zk-1/a,zk-2"}, nil, `chroot "/a"`},
		{"chroot with ..", []string{"zk-1/a/.."}, nil, "chroot"},
		{"relative root in a chroot", []string{"zk-1/a"}, &Options{Root: "locks"}, "Options.Root"},
		{"duplicate with the default port", []string{"zk-1,zk-1:2181"}, nil, "twice"},
		{"duplicate server", []string{"zk-1:2181", "zk-2:2181", "zk-1:2181"}, nil, "servers[2]"},
		{"relative root", good, &Options{Root: "locks"}, "Options.Root"},
		{"root node", good, &Options{Root: "/"}, "Options.Root"},
		{"root ends with /", good, &Options{Root: "/a/"}, "Options.Root"},
		{"root with //", good, &Options{Root: "/a//b"}, "Options.Root"},
		{"root with ..", good, &Options{Root: "/a/../b"}, "Options.Root"},
		{"root with a space", good, &Options{Root: "/a b"}, "Options.Root"},
		{"root in /zookeeper", good, &Options{Root: "/zookeeper/quota"}, "Options.Root"},
		{"root too long", good, &Options{Root: "/" + strings.Repeat("a", 255)}, "Options.Root"},
		{"no scheme", good, &Options{Auth: []Auth{{}}}, "Options.Auth[0]"},
	} {
		_, err := New(c.servers, c.opts)
		if !errors.Is(err, distlock.ErrInvalid) || !mentions(err, c.says) {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

func TestDefaults(t *testing.T) {
	d, err := newBackend([]string{"zk-1:2181", "[::1]:2181"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if d.tree.root != "/distlock" || d.tree.acl[0] != zk.WorldACL(zk.PermAll)[0] {
		t.Errorf("root %q, ACL %v", d.tree.root, d.tree.acl)
	}
	d, err = newBackend([]string{"zk-1:2181"}, &Options{Auth: []Auth{{"digest", []byte("u:p")}}})
	if err != nil {
		t.Fatal(err)
	}
	if d.tree.acl[0] != zk.AuthACL(zk.PermAll)[0] {
		t.Errorf("ACL with Auth: %v", d.tree.acl)
	}
}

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
		} else if got := strings.Join(b.ensemble.Servers, " ") + " " + b.tree.root; got != c.want {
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
	tier.Slow(t)
	t.Parallel()
	serverTLS, clientTLS := certificate(t, "zk.test")
	for name, c := range map[string]struct{ server, client *tls.Config }{"plain": {}, "TLS": {serverTLS, clientTLS}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fronts, port := frontsOnOnePort(t, single(t), c.server, "127.0.0.1", "127.0.0.2", "127.0.0.3")
			dns := testbed.DNS(t, "127.0.0.1", "127.0.0.2")
			b := newHastyBackend(t, &Options{Root: testRoot(t), TLS: c.client}, "zk.test.:"+port)
			b.ensemble.Resolver = dns.Resolver()
			b.ensemble.First = 0
			s := mustOpenHasty(t, b, longTTL)
			l := mustAcquire(t, s, "a")
			fronts[0].Cut()
			_, err := s.Renew(soon(t))
			expect.NoError(t, err)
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
