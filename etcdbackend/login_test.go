package etcdbackend

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"example.com/distlock/internal/harness/testbed"
)

// slowLogins delays the logins of a client, and no other requests.
type slowLogins struct {
	delay atomic.Int64 // a time.Duration
	hang  atomic.Int32 // number of logins that never get an answer
	count atomic.Int32
}

func (s *slowLogins) install(cfg *clientv3.Config) {
	cfg.DialOptions = append(cfg.DialOptions, grpc.WithChainUnaryInterceptor(s.unary))
}

func (s *slowLogins) unary(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if strings.HasSuffix(method, "/Authenticate") && ctx.Err() == nil {
		s.count.Add(1)
		delay := time.Duration(s.delay.Load())
		if s.hang.Add(-1) >= 0 {
			delay = time.Hour
		}
		select {
		case <-time.After(delay):
		case <-ctx.Done():
		}
	}
	return invoke(ctx, method, req, reply, cc, opts...)
}

// A login takes longer than any caller waits, as when a fleet logs in at once.
func TestSlowLogin(t *testing.T) {
	t.Parallel()
	const delay = 4 * firstTimeout
	start := func(t *testing.T) (*rig, *slowLogins, *clientv3.Client) {
		t.Parallel()
		c, root := withAuth(t)
		logins := &slowLogins{}
		r := newRigOn(t, c.Addrs(), "x/", as("u"), logins.install)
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
		if n := logins.count.Load(); n > 5 {
			t.Errorf("%d logins", n)
		}
	}
	t.Run("renewal", func(t *testing.T) {
		r, logins, _ := start(t)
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
	t.Run("watch", func(t *testing.T) {
		r, logins, root := start(t)
		l := newRigOn(t, root.Endpoints(), "x/", as("root")).take("a")
		w := r.queue("a")
		eventually(t, soon, "the waiter has a watch", func() bool { return r.tap.counts()["send WatchRequest"] > 0 })
		if n := logins.count.Load(); n > 12 { // six for each stream; the session's stream for renewals may still be opening
			t.Errorf("%d logins", n)
		}
		release(t, l)
		granted(t, w, soon)
	})
}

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
	c, _ := withAuth(t)
	logins := &slowLogins{}
	r := newRigOn(t, c.Addrs(), "x/", as("u"), logins.install)
	logins.hang.Store(2)
	if _, err := r.Renew(bounded(t)); err != nil {
		t.Error(err)
	}
}

func TestRenewAfterTokenHasExpired(t *testing.T) {
	t.Parallel()
	const key = "/etc/hosts" // any file will do, and containers have this one too
	c, _ := withAuth(t, testbed.EtcdArgs("--auth-token", "jwt,sign-method=HS256,ttl=2s,priv-key="+key))
	logins := &slowLogins{}
	r := newRigOn(t, c.Addrs(), "x/", as("u"), logins.install)
	l := r.take("a")
	logins.count.Store(0)
	eventually(t, soon, "two tokens have expired", func() bool {
		if _, err := r.Renew(bounded(t)); err != nil {
			t.Fatalf("Renew: %v", err)
		}
		time.Sleep(100 * time.Millisecond)
		return logins.count.Load() >= 4
	})
	release(t, l)
}

func TestLoginWithOldPassword(t *testing.T) {
	t.Parallel()
	c, root := withAuth(t)
	r := newRigOn(t, c.Addrs(), "x/", as("u"))
	if _, err := root.UserChangePassword(bounded(t), "u", "new"); err != nil {
		t.Fatal(err)
	}
	_, err := r.lock("a").Acquire(bounded(t))
	wantErr(t, "Acquire", err, rpctypes.ErrAuthFailed)
	wantPermanent(t, "Acquire", err)
}
