package etcdbackend

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/internal/test/tier"
)

// withAuth starts a server with authentication. User "u" with password "pw" may read and
// write all keys under "x/".
func withAuth(t *testing.T, opts ...testbed.Option) (c *testbed.Cluster, root *clientv3.Client) {
	t.Helper()
	c = testbed.Etcd(t, 1, append(opts, testbed.Own(), quickLogins)...)
	enableAuth(t, c)
	return c, connect(t, c.Addrs(), nil, as("root"))
}

var quickLogins = testbed.EtcdArgs("--bcrypt-cost=4")

func enableAuth(t *testing.T, c *testbed.Cluster, configure ...func(*clientv3.Config)) {
	t.Helper()
	plain := connect(t, c.Addrs(), nil, configure...)
	ctx := t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(plain.RoleAdd(ctx, "root"))
	must(plain.UserAdd(ctx, "root", "pw"))
	must(plain.UserGrantRole(ctx, "root", "root"))
	must(plain.UserAdd(ctx, "u", "pw"))
	must(plain.RoleAdd(ctx, "locks"))
	must(plain.RoleGrantPermission(ctx, "locks", "x/", clientv3.GetPrefixRangeEnd("x/"), clientv3.PermissionType(clientv3.PermReadWrite)))
	must(plain.UserGrantRole(ctx, "u", "locks"))
	must(plain.AuthEnable(ctx))
}

// as makes a client log in as user.
func as(user string) func(*clientv3.Config) {
	return func(cfg *clientv3.Config) { cfg.Username, cfg.Password = user, "pw" }
}

func TestPermanentErrors(t *testing.T) {
	t.Parallel()
	c, _ := withAuth(t)
	nobody, weak := newDriver(t, c.Addrs(), "x/"), newDriver(t, c.Addrs(), "bad/", as("u"))
	wantPermanent(t, "no user: Check", nobody.Check(bounded(t)))
	s, _, err := nobody.OpenSession(bounded(t), long)
	if err == nil { // older servers grant leases to anybody
		nobody.session = s.(*session)
		err = tryOnce(t, nobody.lock("a"), false)
	}
	wantPermanent(t, "no user: OpenSession and Acquire", err)
	wantPermanent(t, "no permission: Check", weak.Check(bounded(t)))
	weak.open(long)
	wantPermanent(t, "no permission: Acquire", tryOnce(t, weak.lock("a"), false))
	wantPermanent(t, "no permission: Enqueue", tryOnce(t, weak.lock("a"), true))
}

// Permission for the prefix is enough. TestSpoiledReplies makes the remaining calls as the
// same user.
func TestUserLimitedToPrefix(t *testing.T) {
	t.Parallel()
	c, _ := withAuth(t)
	r, p := newRigOn(t, c.Addrs(), "x/", as("u")), newRigOn(t, c.Addrs(), "x/", as("root"))
	// Only some versions of etcd keep their status from this user, so the test imitates them.
	for _, f := range []fault{
		{kind: pass},
		{kind: loseRequest, err: rpctypes.ErrGRPCPermissionDenied},
		{kind: loseRequest, err: status.Error(codes.Unknown, "auth: permission denied")},
	} {
		r.tap.once("Status", f)
		if err := r.Check(bounded(t)); err != nil {
			t.Error(err)
		}
	}
	orphan(r.take("b"))
	l := p.take("a")
	w := r.queue("a")
	waiting(t, w)
	release(t, l)
	granted(t, w, soon)
	if _, err := r.Renew(bounded(t)); err != nil {
		t.Error(err)
	}
	release(t, w.lock)
	granted(t, p.queue("b"), soon)
}

func TestErrorNamesMissingPermission(t *testing.T) {
	t.Parallel()
	c, _ := withAuth(t)
	err := newDriver(t, c.Addrs(), "other/", as("u")).Check(bounded(t))
	if err == nil || !strings.Contains(err.Error(), "other/") {
		t.Errorf("%v: want the prefix of the keys in the error", err)
	}
}

// A renewal does not log in again. Each login would cost the server 50 ms of CPU time and
// a write to its log.
func TestRenewDoesNotLogIn(t *testing.T) {
	t.Parallel()
	c, _ := withAuth(t)
	r := newRigOn(t, c.Addrs(), "x/", as("u"))
	if _, err := r.Renew(bounded(t)); err != nil {
		t.Fatal(err)
	}
	r.tap.reset()
	began := time.Now()
	for range 5 {
		if _, err := r.Renew(bounded(t)); err != nil {
			t.Fatal(err)
		}
	}
	if n := r.tap.counts()["Authenticate"]; n > 1 {
		t.Errorf("%d logins for 5 renewals in %v", n, time.Since(began))
	}
	t.Log(r.tap.counts())
}

func TestOpenWithPasswordConnectsOnce(t *testing.T) {
	t.Parallel()
	c, _ := withAuth(t)
	// If the server stalls during the login, the driver rightly tries other connections. Then the test starts again.
	eventually(t, soon, "Open uses only the client's own connection", func() bool {
		px := c.Servers()[0].Proxy(t)
		u, err := serverurl.Parse("etcd://u:pw@" + px.Addr() + "?prefix=x")
		if err != nil {
			t.Fatal(err)
		}
		d, err := openURL(bounded(t), u)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = d.Close(t.Context()) }()
		return d.(*backend).cli.ActiveConnection().GetState() == connectivity.Ready && px.Stats().Conns == 1
	})
}

func TestOpenReportsWrongPassword(t *testing.T) {
	t.Parallel()
	c, _ := withAuth(t)
	if _, err := distlock.Open(bounded(t), "etcd://u:wrong@"+c.Addrs()[0]); !errors.Is(err, rpctypes.ErrAuthFailed) || errors.Is(err, distlock.ErrUnavailable) {
		t.Errorf("got %v, want the server's refusal", err)
	}
}

// The server is down at Open. Before the login, it would take a client for the user of its certificate, who has no permissions here.
func TestPasswordBesideCertificate(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := testbed.Etcd(t, 1, testbed.Own(), quickLogins, testbed.EtcdMutualTLS())
	s := c.Servers()[0]
	enableAuth(t, c, func(cfg *clientv3.Config) { cfg.TLS = s.TLSConfig() })
	px := s.Proxy(t)
	u, err := serverurl.Parse("etcds://u:pw@" + px.Addr() + "?prefix=x&" + s.TLSParams(t, "nobody").Encode())
	if err != nil {
		t.Fatal(err)
	}
	u.Scope = "run"
	for name, first := range map[string]func(*backend, context.Context) error{
		"Check": (*backend).Check,
		"Wipe":  (*backend).Wipe,
		"Count": func(b *backend, ctx context.Context) error { _, err := b.Count(ctx); return err },
	} {
		px.Refuse()
		d, err := openURL(bounded(t), u)
		if err != nil {
			t.Fatal(err)
		}
		px.Heal()
		if err := first(d.(*backend), bounded(t)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		_ = d.Close(t.Context())
	}
}

// The auth token of a watch stream becomes invalid while a waiter keeps the stream open.
// New watches fail on that stream. Later waiters must open a new stream, instead of
// polling four times a second.
func TestWatchAfterAuthTokenExpired(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, root := withAuth(t)
	r, p := newRigOn(t, c.Addrs(), "x/", as("u")), newRigOn(t, c.Addrs(), "x/", as("root"))
	p.take("a")
	b := p.take("b")
	first := r.queue("a")
	waiting(t, first)
	if _, err := root.UserChangePassword(t.Context(), "u", "pw"); err != nil {
		t.Fatal(err)
	}
	second := r.queue("b")
	waiting(t, second)
	r.tap.reset()
	time.Sleep(4 * time.Second)
	if n := r.tap.counts(); n["Txn"] > 12 { // each waiter polls once a second; a busy machine needs some more requests
		t.Errorf("requests of two waiters in 4 s: %v", n)
	}
	release(t, b)
	granted(t, second, soon)
}
