package etcdbackend

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/testbed"
)

// client returns a Client with r's driver.
func (r *rig) client(opts ...distlock.Option) *distlock.Client {
	r.t.Helper()
	c, err := distlock.New(r.backend, opts...)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { c.Close() })
	return c
}

// leaseOf returns what the server knows about the lease of a lock's holder.
func (r *rig) leaseOf(name string) *clientv3.LeaseTimeToLiveResponse {
	r.t.Helper()
	queue, err := r.readQueue(bounded(r.t), name)
	if err != nil || len(queue) == 0 {
		r.t.Fatalf("the queue of %q: %v, %v", name, queue, err)
	}
	lease, err := r.cli.TimeToLive(bounded(r.t), clientv3.LeaseID(queue[0].Lease))
	if err != nil {
		r.t.Fatal(err)
	}
	return lease
}

func TestServerKeepsTTL(t *testing.T) {
	t.Parallel()
	r := newDriver(t, testbed.Etcd(t, 1).Addrs(), testbed.Name(t))
	l, err := r.client().Lock(bounded(t), "a", distlock.WithTTL(24*time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	for _, after := range []string{"Lock", "Renew"} {
		if lease := r.leaseOf("a"); lease.GrantedTTL != 86400 || lease.TTL < 86400-60 {
			t.Errorf("after %s, the lease has %d s of %d", after, lease.TTL, lease.GrantedTTL)
		}
		if err := l.Renew(bounded(t)); err != nil {
			t.Fatal(err)
		}
	}
}

// Calls that fail use the lease that their Client has, and remove their keys while it lives on.
// Close revokes it.
func TestFailedCallsShareOneLease(t *testing.T) {
	t.Parallel()
	holder := newRig(t)
	holder.take("a")
	r := newDriver(t, holder.cli.Endpoints(), holder.prefix)
	c := r.client(distlock.WithTTL(long))
	if _, err := c.Lock(bounded(t), "other"); err != nil {
		t.Fatal(err)
	}
	lease := holder.leaseOf("other").ID
	r.tap.reset()
	for range 20 {
		_, err := c.Lock(t.Context(), "a", distlock.WithWait(10*time.Millisecond))
		if err == nil {
			t.Fatal("two holders at once")
		}
		_, err = c.TryLock(bounded(t), "a")
		wantErr(t, "TryLock", err, distlock.ErrHeld)
	}
	eventually(t, soon, "only the holder has a key", func() bool { return len(holder.entries("a")) == 1 })
	if n := r.tap.counts()["LeaseGrant"]; n > 0 {
		t.Errorf("the calls have asked for %d leases", n)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	if left, err := holder.cli.TimeToLive(bounded(t), lease); err != nil || left.TTL != -1 {
		t.Errorf("the lease after Close: %+v, %v", left, err)
	}
}

// The server ends the stream of keepalives with an error. That is neither a renewal nor a loss, and
// the next renewal has a new stream.
func TestKeepaliveStreamFails(t *testing.T) {
	t.Parallel()
	var next atomic.Pointer[error]
	r := newRigOn(t, testbed.Etcd(t, 1).Addrs(), testbed.Name(t), func(cfg *clientv3.Config) {
		cfg.DialOptions = append(cfg.DialOptions, grpc.WithChainStreamInterceptor(
			func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
				s, err := open(ctx, desc, cc, method, opts...)
				var failure *error // it lasts as long as the stream
				return interceptedStream{s, func(_ any, get func() error) error {
					if failure == nil {
						if failure = next.Swap(nil); failure == nil {
							return get()
						}
					}
					return *failure
				}}, err
			}))
	})
	for _, failure := range []error{rpctypes.ErrGRPCNoLeader, rpctypes.ErrGRPCTimeout, status.Error(codes.Unavailable, "stopping"), errLost} {
		next.Store(&failure)
		_, err := r.Renew(bounded(t))
		if _, isPermanent := errors.AsType[*driver.PermanentError](err); isPermanent || errors.Is(err, driver.ErrNotHeld) || err == nil && failure == errLost {
			t.Errorf("Renew with %v: %v", failure, err)
		}
		if e, err := r.Renew(bounded(t)); err != nil || e.TTL != long || next.Load() != nil {
			t.Errorf("Renew after %v: %+v, %v", failure, e, err)
		}
	}
}

// A new leader starts every lease again, even that of a holder that is gone. This delays the waiter,
// but moves no holder's deadline.
func TestNewLeaderRestartsLeaseOfLostHolder(t *testing.T) {
	t.Parallel()
	server := testbed.Etcd(t, 1, testbed.Own()).Servers()[0]
	px := server.Proxy(t)
	holder, waiter := newDriver(t, []string{px.Addr()}, "x/"), newDriver(t, []string{server.Addr()}, "x/")
	c := waiter.client(distlock.WithTTL(long))
	live, err := c.Lock(bounded(t), "live")
	if err != nil {
		t.Fatal(err)
	}
	deadline := live.ValidUntil()
	held, err := holder.client(distlock.WithTTL(short), distlock.WithReleaseTimeout(time.Millisecond)).Lock(bounded(t), "a")
	if err != nil {
		t.Fatal(err)
	}
	px.Refuse()
	px.Reset()
	got := make(chan error, 1)
	go func() {
		_, err := c.Lock(t.Context(), "a", distlock.WithWait(4*soon))
		if err == nil && held.Err() == nil {
			err = errors.New("two holders at once")
		}
		got <- err
	}()
	eventually(t, soon, "the waiter is in the queue", func() bool { return len(got) > 0 || len(waiter.entries("a")) == 2 })
	server.Kill(t)
	server.Restart(t, true)
	if err := <-got; err != nil {
		t.Error(err)
	}
	if until := live.ValidUntil(); !until.Equal(deadline) && waiter.tap.counts()["send LeaseKeepAliveRequest"] == 0 {
		t.Errorf("a deadline has moved by %v without a renewal", until.Sub(deadline))
	}
}
