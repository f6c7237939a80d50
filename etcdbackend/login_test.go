package etcdbackend

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// slowLogins delays the logins of a client, and no other requests.
type slowLogins struct {
	delay atomic.Int64 // a time.Duration
	count atomic.Int32
}

func (s *slowLogins) install(cfg *clientv3.Config) {
	cfg.DialOptions = append(cfg.DialOptions, grpc.WithChainUnaryInterceptor(s.unary))
}

func (s *slowLogins) unary(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if strings.HasSuffix(method, "/Authenticate") && ctx.Err() == nil {
		s.count.Add(1)
		task.Sleep(ctx, time.Duration(s.delay.Load()))
	}
	return invoke(ctx, method, req, reply, cc, opts...)
}

// A login takes longer than any caller waits, as when a fleet logs in at once.
func TestSlowLogin(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const delay = 4 * firstTimeout
	start := func(t *testing.T) (*rig, *slowLogins, *clientv3.Client) {
		t.Parallel()
		c, root := withAuth(t)
		logins := &slowLogins{}
		r := newRigOn(t, c.Addrs(), "x/", as("u"), logins.install).withTimeouts()
		logins.delay.Store(int64(delay))
		logins.count.Store(0)
		return r, logins, root
	}
	succeeds := func(t *testing.T, logins *slowLogins, call func(context.Context) error) {
		t.Helper()
		eventually(t, soon, "the call succeeds", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), delay*3/4)
			defer cancel()
			return call(ctx) == nil
		})
		if n := logins.count.Load(); n != 1 {
			t.Errorf("%d logins, want one", n)
		}
	}
	t.Run("renewal", func(t *testing.T) {
		r, logins, root := start(t)
		invalidateTokens(t, root)
		succeeds(t, logins, func(ctx context.Context) error { _, err := r.Renew(ctx); return err })
	})
	t.Run("requests with an invalid token", func(t *testing.T) {
		r, logins, root := start(t)
		invalidateTokens(t, root)
		succeeds(t, logins, func(ctx context.Context) error {
			var wg sync.WaitGroup
			defer wg.Wait()
			for range 20 {
				wg.Go(func() { _, _ = r.Inspect(ctx, "b") })
			}
			_, err := r.Inspect(ctx, "a")
			return err
		})
	})
}

// While a fleet logs in, a new connection may answer a little sooner than the present one. A change would waste the hash.
func TestSlowLoginKeepsRoute(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, root := withAuth(t)
	var (
		revoked atomic.Bool
		busy    atomic.Pointer[grpc.ClientConn] // that of the login
		reads   atomic.Int32                    // on other connections
	)
	overtaken := make(chan struct{})
	slow := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if revoked.Load() && strings.HasSuffix(method, "/Authenticate") {
			busy.CompareAndSwap(nil, cc)
		}
		switch first := busy.Load(); {
		case cc == first:
			select {
			case <-overtaken:
			case <-ctx.Done():
			}
		case first != nil && strings.HasSuffix(method, "/Range") && reads.Add(1) == 4:
			close(overtaken)
			<-ctx.Done()
		}
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	r := newRigOn(t, c.Addrs(), "x/", as("u"), func(cfg *clientv3.Config) {
		cfg.DialOptions = append(cfg.DialOptions, grpc.WithChainUnaryInterceptor(slow))
	}).withTimeouts()
	invalidateTokens(t, root)
	revoked.Store(true)
	r.tap.reset()
	r.take("a")
	if n := r.tap.counts()["Authenticate"]; n != 1 {
		t.Errorf("%d logins, want one", n)
	}
}

// The client library would log in for each of these streams.
func TestNewStreamsReuseToken(t *testing.T) {
	t.Parallel()
	c, _ := withAuth(t)
	px := c.Servers()[0].Proxy(t)
	r, p := newRigOn(t, []string{px.Addr()}, "x/", as("u")).withoutPolls(), newRigOn(t, c.Addrs(), "x/", as("u"))
	for _, name := range []string{"a", "b"} {
		eventually(t, soon, "a renewal succeeds", func() bool { _, err := r.Renew(bounded(t)); return err == nil })
		l, w := p.take(name), r.queue(name)
		waiting(t, w)
		release(t, l)
		granted(t, w, soon)
		px.Reset()
	}
	if n := r.tap.counts(); n["Authenticate"] != 1 || n["LeaseKeepAlive"] < 2 {
		t.Errorf("requests %v, want several streams and only the login of clientv3.New", n)
	}
}

// Streams keep the token with which they were opened. Its refusal says nothing about the current one.
func TestOpenStreamsCauseNoSecondLogin(t *testing.T) {
	t.Parallel()
	for name, tokens := range map[string]string{"simple": "simple", "JWT": jwt} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, root := withAuth(t, testbed.EtcdArgs("--auth-token", tokens))
			r, p := newRigOn(t, c.Addrs(), "x/", as("u")).withoutPolls(), newRigOn(t, c.Addrs(), "x/", as("root"))
			waiters := map[*lock]waiter{}
			for _, name := range []string{"a", "b"} {
				invalidateTokens(t, root)
				r.tap.reset()
				l := p.take(name)
				waiters[l] = r.queue(name)
				if _, err := r.Renew(bounded(t)); err != nil {
					t.Fatal(err)
				}
				waiting(t, waiters[l])
			}
			for l, w := range waiters {
				release(t, l)
				granted(t, w, soon)
			}
			if n := r.tap.counts()["Authenticate"]; n != 1 {
				t.Errorf("%d logins after the last token was revoked, want one", n)
			}
		})
	}
}

const jwt = "jwt,sign-method=HS256,priv-key=/etc/hosts" // any file will do, and containers have this one too

// invalidateTokens makes the server refuse the tokens that the user u has.
func invalidateTokens(t *testing.T, root *clientv3.Client) {
	t.Helper()
	if _, err := root.UserChangePassword(bounded(t), "u", "pw"); err != nil {
		t.Fatal(err)
	}
}

// A member that has fallen silent never answers a login.
func TestLostLogin(t *testing.T) {
	t.Parallel()
	c, root := withAuth(t)
	first := c.Servers()[0].Proxy(t)
	r := newRigOn(t, []string{first.Addr()}, "x/", as("u"), balance(first.Addr(), first.Addr(), c.Addrs()[0])).withTimeouts()
	invalidateTokens(t, root)
	r.tap.once("Authenticate", fault{kind: slowRequest, between: first.Cut})
	defer first.Heal()
	if _, err := r.Renew(bounded(t)); err != nil {
		t.Error(err)
	}
}

func TestRenewAfterTokenHasExpired(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, _ := withAuth(t, testbed.EtcdArgs("--auth-token", jwt+",ttl=2s"))
	logins := &slowLogins{}
	r := newRigOn(t, c.Addrs(), "x/", as("u"), logins.install)
	l := r.take("a")
	logins.count.Store(0)
	eventually(t, soon, "two tokens have expired", func() bool {
		if _, err := r.Renew(bounded(t)); err != nil {
			t.Fatalf("Renew: %v", err)
		}
		time.Sleep(100 * time.Millisecond)
		return logins.count.Load() >= 2
	})
	release(t, l)
}

func TestLoginWithOldPassword(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, root := withAuth(t)
	r := newRigOn(t, c.Addrs(), "x/", as("u"))
	if _, err := root.UserChangePassword(bounded(t), "u", "new"); err != nil {
		t.Fatal(err)
	}
	_, err := r.lock("a").Acquire(bounded(t))
	wantErr(t, "Acquire", err, rpctypes.ErrAuthFailed)
	wantPermanent(t, "Acquire", err)

	// Each wrong password costs a hash too. Seven pauses take at least 5 s.
	r.tap.reset()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	for ctx.Err() == nil {
		_, _ = r.Inspect(ctx, "a")
	}
	if n := r.tap.counts()["Authenticate"]; n >= 7 {
		t.Errorf("%d logins in a second", n)
	}
	invalidateTokens(t, root) // which restores the password
	eventually(t, soon, "the login succeeds", func() bool { _, err := r.Inspect(bounded(t), "a"); return err == nil })
}

// With JWT, each change of a user or a role outdates all tokens. Pauses between these logins would add up to minutes.
func TestNoPauseAfterTokenHasWorked(t *testing.T) {
	t.Parallel()
	c, root := withAuth(t, testbed.EtcdArgs("--auth-token", jwt))
	r, ctx := newRigOn(t, c.Addrs(), "x/", as("u")), bounded(t)
	for i := range 30 {
		if _, err := root.RoleAdd(ctx, fmt.Sprint("other", i)); err != nil {
			t.Fatal(err)
		}
		if _, err := r.lock(fmt.Sprint(i)).Acquire(ctx); err != nil {
			t.Fatalf("after %d new roles: %v", i+1, err)
		}
	}
}

// Some servers renew leases without looking at the token, so that is no sign that it works.
func TestPauseAfterTokenHasNeverWorked(t *testing.T) {
	t.Parallel()
	c, _ := withAuth(t)
	r := newRigOn(t, c.Addrs(), "x/", as("u"))
	r.tap.reset()
	r.tap.set(func(method string, _ any) fault {
		if method == "Range" {
			return fault{kind: loseRequest, err: rpctypes.ErrGRPCInvalidAuthToken}
		}
		return fault{}
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	for ctx.Err() == nil {
		_, _ = r.conn.LeaseKeys(ctx, r.leaseID())
		_, _ = r.conn.Term(ctx)
	}
	if n := r.tap.counts()["Authenticate"]; n > 5 { // five pauses take at least 1.5 s
		t.Errorf("%d logins in a second", n)
	}
}

// A server with a new Raft log does not answer requests with an old token. Nor does one that has paused.
func TestLoginAfterRebuildButNotAfterPause(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, root := withAuth(t)
	for range 50 { // so that the new log stays shorter
		invalidateTokens(t, root)
	}
	r, server := newDriver(t, c.Addrs(), "x/", as("u")).withTimeouts(), c.Servers()[0]
	if err := r.Check(bounded(t)); err != nil {
		t.Fatal(err)
	}
	r.tap.reset()
	server.Pause(t)
	var call sync.WaitGroup
	call.Go(func() { _, _, _ = r.conn.Get(bounded(t), "x/a") })
	eventually(t, soon, "the request is sent for the fourth time", func() bool { return r.tap.counts()["Txn"] >= 4 })
	server.Resume(t)
	call.Wait()
	if n := r.tap.counts()["Authenticate"]; n != 0 {
		t.Errorf("%d logins after a pause", n)
	}

	server.Restart(t, false)
	enableAuth(t, c)
	ctx := bounded(t)
	eventually(t, soon, "a call succeeds", func() bool { _, err := r.Inspect(ctx, "a"); return err == nil })
}

func TestRebuildWithAnotherPasswordIsNoOutage(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, root := withAuth(t)
	for range 50 { // so that the new log stays shorter
		invalidateTokens(t, root)
	}
	r := newDriver(t, c.Addrs(), "x/", as("u")).withTimeouts()
	if err := r.Check(bounded(t)); err != nil {
		t.Fatal(err)
	}
	c.Servers()[0].Restart(t, false)
	enableAuth(t, c)
	if _, err := connect(t, c.Addrs(), nil, as("root")).UserChangePassword(bounded(t), "u", "another"); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Inspect(bounded(t), "a"); !errors.Is(err, rpctypes.ErrAuthFailed) {
		t.Errorf("got %v, want a wrong password", err)
	}
}

func TestAuthIsEnabledLater(t *testing.T) {
	t.Parallel()
	c := testbed.Etcd(t, 1, testbed.Own(), quickLogins)
	r := newRigOn(t, c.Addrs(), "x/", as("u")).withoutPolls()
	l, before := r.take("a"), r.queue("a")
	waiting(t, before)
	enableAuth(t, c)
	if _, err := r.Renew(bounded(t)); err != nil {
		t.Fatal(err)
	}
	after := r.queue("a")
	release(t, l)
	granted(t, before, soon)
	release(t, before.lock)
	granted(t, after, soon)
}

// newPassword is how a program can replace the password of a running client.
type newPassword struct{ clientv3.Auth }

func (a newPassword) Authenticate(ctx context.Context, user, _ string) (*clientv3.AuthenticateResponse, error) {
	return a.Auth.Authenticate(ctx, user, "new")
}

// With a password the driver has its own connections, but still follows what the program does with its client.
func TestDriverFollowsClientWithPassword(t *testing.T) {
	t.Parallel()
	c, root := withAuth(t)
	old := c.Servers()[0].Proxy(t)
	r := newRigOn(t, []string{old.Addr()}, "x/", as("u"))
	refusal := r.conn.Wrap(rpctypes.ErrAuthFailed)
	fixed := r.MayRecover(refusal)
	r.cli.Auth = newPassword{r.cli.Auth}
	if wrapped := r.MayRecover(refusal); fixed || !wrapped {
		t.Errorf("MayRecover is %t with a fixed password, and %t with a wrapped Auth", fixed, wrapped)
	}
	if _, err := root.UserChangePassword(bounded(t), "u", "new"); err != nil {
		t.Fatal(err)
	}
	r.take("a")

	next := c.Servers()[0].Proxy(t)
	r.cli.SetEndpoints(next.Addr())
	r.take("b")
	eventually(t, soon, "the old endpoint is left", func() bool { return old.Stats().Open == 0 })

	r.cli.Close()
	_, err := r.Inspect(bounded(t), "a")
	wantPermanent(t, "Inspect", err)
	eventually(t, soon, "all connections are closed", func() bool { return next.Stats().Open == 0 })
}

// A wrapped Auth uses the program's connection, whose pauses have grown during an outage.
func TestWrappedLoginAfterOutage(t *testing.T) {
	t.Parallel()
	c, root := withAuth(t)
	px := c.Servers()[0].Proxy(t)
	var down atomic.Bool
	r := newDriver(t, []string{px.Addr()}, "x/", as("u"), func(cfg *clientv3.Config) {
		cfg.DialOptions = append(cfg.DialOptions,
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: time.Hour, MaxDelay: time.Hour}}),
			grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
				if down.Load() {
					return nil, net.ErrClosed
				}
				return new(net.Dialer).DialContext(ctx, "tcp", addr)
			}))
	})
	r.cli.Auth = struct{ clientv3.Auth }{r.cli.Auth}
	if err := r.Check(bounded(t)); err != nil {
		t.Fatal(err)
	}
	down.Store(true)
	px.Reset()
	eventually(t, soon, "the client pauses", func() bool { return r.cli.ActiveConnection().GetState() == connectivity.TransientFailure })
	invalidateTokens(t, root)
	down.Store(false)
	if _, err := r.Inspect(bounded(t), "a"); err != nil {
		t.Error(err)
	}
}
