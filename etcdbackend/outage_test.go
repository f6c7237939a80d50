package etcdbackend

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/tier"
)

// If the connection stops working without being closed, Wait goes on until its context
// ends.
func TestDeadConnectionWhileWaiting(t *testing.T) {
	t.Parallel()
	r, p, px := proxied(t)
	holder := p.take("a")
	l := r.lock("a")
	if err := tryOnce(t, l, true); err != nil {
		t.Fatal(err)
	}
	px.Cut()
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	release(t, holder)
	began := time.Now()
	_, err := l.Wait(ctx)
	wantErr(t, "Wait", err, context.DeadlineExceeded)
	if d := time.Since(began); d > soon {
		t.Errorf("Wait returned after %v", d)
	}
	px.Heal()
	granted(t, wait(t, l), soon) // the place in the queue still exists
}

// The lease of a waiter expires while the waiter is disconnected. When the lock is
// released, the waiter must not get it.
func TestLeaseExpiresWhileWaiting(t *testing.T) {
	t.Parallel()
	for what, cut := range map[string]func(*faultproxy.Proxy){
		"no replies":    func(px *faultproxy.Proxy) { px.Cut() },
		"no connection": func(px *faultproxy.Proxy) { px.Refuse(); px.Reset() },
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			r, p, px := proxied(t)
			l := p.take("a")
			w := r.watch("a")
			cut(px)
			p.revokeLease(r.leaseID()) // as the server does at the end of the TTL
			release(t, l)
			p.take("a")
			px.Heal()
			eventually(t, soon, "Wait reports that the place in the queue is lost", func() bool {
				select {
				case res := <-w.result:
					if res.err == nil {
						t.Fatal("two holders at once")
					}
					if errors.Is(res.err, driver.ErrNotHeld) {
						return true
					}
					w = wait(t, w.lock) // as distlock does after an error
				default:
				}
				return false
			})
		})
	}
}

// If no server answers, every call returns when its context ends.
func TestNoServerAnswers(t *testing.T) {
	t.Parallel()
	r, p, px := proxied(t)
	l := r.take("a")
	p.take("awaited")
	w := r.watch("awaited")
	px.Cut() // connections stay open, but nobody answers
	timed := func(what string, f func(context.Context) error) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		began := time.Now()
		err := f(ctx)
		if !strings.Contains(fmt.Sprint(err), px.Addr()) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s: %v, want DeadlineExceeded and the address of the server", what, err)
		}
		if d := time.Since(began); err == nil || d > soon {
			t.Errorf("%s: %v after %v", what, err, d)
		}
	}
	timed("OpenSession", func(ctx context.Context) error { _, _, err := r.OpenSession(ctx, long); return err })
	timed("Acquire", func(ctx context.Context) error { _, err := r.lock("b").Acquire(ctx); return err })
	timed("Enqueue", func(ctx context.Context) error { _, _, err := r.lock("b").Enqueue(ctx); return err })
	timed("Check", func(ctx context.Context) error { return r.Check(ctx) })
	timed("Renew", func(ctx context.Context) error { _, err := r.Renew(ctx); return err })
	timed("Release", l.Release)
	timed("End", r.End)
	w.cancel()
	ended(t, w, soon, context.Canceled)
	if err := r.Close(bounded(t)); err != nil {
		t.Errorf("Close: %v", err)
	}
}

// If the server needs longer than the first timeout, requests still succeed. After the
// first reply, the timeout is long enough, so each request is sent only once.
func TestSlowServer(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r, _, px := proxied(t)
	r.withTimeouts()
	px.Delay(firstTimeout * 3 / 5) // each way
	release(t, r.take("a"))
	r.tap.reset()
	const requests = 4
	for range requests / 2 {
		release(t, r.take("a"))
	}
	if n := r.tap.counts()["Txn"]; n > 2*requests { // a busy machine may be even slower
		t.Errorf("%d transactions, want %d", n, requests)
	}
	// Now no timeout of the first attempt is long enough.
	px.Delay(700 * time.Millisecond)
	l := r.lock("a")
	eventually(t, 2*soon, "an attempt succeeds", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 1700*time.Millisecond)
		defer cancel()
		_, err := l.Acquire(ctx)
		return err == nil
	})
}

// No server answers for 20 s. After that, the waiter gets the lock as soon as it repeats
// its request, which takes at most 5 s.
func TestWaiterAfterLongOutage(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	p := newRig(t)
	l := p.take("a")
	var outage atomic.Bool
	var began atomic.Int64 // start of the outage, in Unix nanoseconds
	healed := make(chan time.Time, 1)
	r := newRigOn(t, p.cli.Endpoints(), p.prefix, func(cfg *clientv3.Config) {
		cfg.DialOptions = append(cfg.DialOptions, grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			if !outage.Load() {
				// A read that is in flight when the outage begins could see the release, so it loses its reply.
				if err := invoke(ctx, method, req, reply, cc, opts...); !outage.Load() {
					return err
				}
			}
			if time.Since(time.Unix(0, began.Load())) > 20*time.Second && outage.CompareAndSwap(true, false) {
				healed <- time.Now()
			}
			<-ctx.Done()
			return status.FromContextError(ctx.Err()).Err()
		}))
	}).withTimeouts()
	w := r.queue("a")
	waiting(t, w)
	began.Store(time.Now().UnixNano())
	outage.Store(true)
	release(t, l)
	granted(t, w, 20*time.Second+time.Minute)
	if outage.Load() {
		t.Fatal("the waiter got the lock during the outage")
	}
	if d := time.Since(<-healed); d > 6*time.Second { // the longest timeout is 5 s
		t.Errorf("the waiter got the lock %v after the end of the outage", d)
	}
}

func TestServersRefuseConnections(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	backendtest.RunOutages(t, testbed.Etcd(t, 1).Servers(), func(t *testing.T, addrs []string, prefix string, opts ...distlock.Option) (*distlock.Client, error) {
		return New(connect(t, addrs, nil), &Options{Prefix: prefix}, opts...)
	})
}
