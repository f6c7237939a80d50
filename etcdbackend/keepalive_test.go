package etcdbackend

import (
	"context"
	"io"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"example.com/distlock/internal/harness/testbed"
)

// A load balancer ends a stream that has been idle.
func TestRenewAfterStreamWasEnded(t *testing.T) {
	t.Parallel()
	var next atomic.Pointer[error]
	recv := func(_ any, get func() error) error {
		if err := next.Swap(nil); err != nil {
			return *err
		}
		return get()
	}
	r := newRigOn(t, testbed.Etcd(t, 1).Addrs(), t.Name(), func(cfg *clientv3.Config) {
		cfg.DialOptions = append(cfg.DialOptions, grpc.WithChainStreamInterceptor(
			func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
				s, err := open(ctx, desc, cc, method, opts...)
				return interceptedStream{s, recv}, err
			}))
	})
	for _, end := range []error{io.EOF, status.Error(codes.Internal, "RST_STREAM")} {
		// A renewal that succeeds just at its timeout closes its stream.
		eventually(t, soon, "a stream is idle", func() bool {
			_, err := r.Renew(bounded(t))
			return err == nil && len(r.keepalives.idle) > 0
		})
		next.Store(&end)
		if _, err := r.Renew(bounded(t)); err != nil {
			t.Errorf("Renew after %v: %v", end, err)
		}
	}
}

// A stream that is in use when another one fails is closed after its answer.
func TestFailedRenewalRetiresAllStreams(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	k := r.keepalives
	take := func() stream {
		s, err := k.take(bounded(t))
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	broken, busy := take(), take()
	broken.close()
	if _, err := k.send(bounded(t), broken, r.leaseID()); err == nil {
		t.Fatal("renewed on a closed stream")
	}
	if ttl, err := k.send(bounded(t), busy, r.leaseID()); ttl <= 0 || err != nil {
		t.Fatalf("renewal on the other stream: %d, %v", ttl, err)
	}
	if busy.Context().Err() == nil {
		t.Error("the other stream is still open")
	}
}
