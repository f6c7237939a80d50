package conn

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// maxIdleStreams is as many renewals as distlock usually sends at the same time.
const maxIdleStreams = 8

// keepalives renews leases. Each renewal needs a stream, and the client library logs in for each
// new stream. So all leases use the same streams. They are opened in the background, since a login
// may take longer than its caller waits.
//
// The TTL counts from the request, but an answer does not say which request it belongs to. So a
// stream carries one request at a time, and is used again only after the answer.
//
// A renewal as a unary call would need no login. But it closes its side of the stream, and etcd's gRPC
// proxy then drops the answer.
type keepalives struct {
	leases pb.LeaseClient
	ctx    context.Context // of all streams
	idle   chan stream

	generation atomic.Int64 // streams of earlier generations are not used again

	mu       sync.Mutex
	opening  *opening  // nil if no stream is being opened
	loggedIn time.Time // when the last stream was opened
}

type stream struct {
	pb.Lease_LeaseKeepAliveClient
	close      context.CancelFunc
	generation int64
	used       bool // it has carried a renewal
}

// An opening is a running request for a stream.
type opening struct {
	done chan struct{}
	err  error // valid once done is closed
}

func newKeepalives(ctx context.Context, leases pb.LeaseClient) *keepalives {
	return &keepalives{leases: leases, ctx: clientv3.WithRequireLeader(ctx), idle: make(chan stream, maxIdleStreams)}
}

// send renews a lease once, on a stream from take. The TTL in the reply is not positive if the
// member has not found the lease.
func (k *keepalives) send(ctx context.Context, s stream, lease clientv3.LeaseID) (*pb.LeaseKeepAliveResponse, error) {
	stop := context.AfterFunc(ctx, s.close)
	r, err := s.renew(int64(lease))
	if stop() && err == nil {
		s.used = true
		k.put(s)
		return r, nil
	}
	s.close()
	k.retire()
	if s.used && (errors.Is(err, io.EOF) || status.Code(err) == codes.Internal) { // load balancers end idle streams
		err = status.Error(codes.Unavailable, err.Error())
	}
	return r, err
}

func (s stream) renew(lease int64) (*pb.LeaseKeepAliveResponse, error) {
	// If Send returns io.EOF, Recv returns the actual error.
	if err := s.Send(&pb.LeaseKeepAliveRequest{ID: lease}); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	r, err := s.Recv()
	if err == nil && r.ID != lease {
		err = ErrReply
	}
	return r, err
}

// take returns an idle stream, or else the next that is opened or becomes idle.
func (k *keepalives) take(ctx context.Context) (stream, error) {
	for {
		k.mu.Lock()
		select {
		case s := <-k.idle:
			k.mu.Unlock()
			return s, nil
		default:
		}
		o := k.open()
		k.mu.Unlock()
		select {
		case s := <-k.idle:
			return s, nil
		case <-o.done:
			if o.err != nil {
				return stream{}, o.err
			}
		case <-ctx.Done():
			return stream{}, ctx.Err()
		}
	}
}

func (k *keepalives) put(s stream) {
	if s.generation != k.generation.Load() {
		s.close()
		return
	}
	select {
	case k.idle <- s:
	default:
		s.close()
	}
}

// retire closes all streams: the idle ones now, and the others after their answer. When one has
// failed, they may have the same token or the same member. And etcd's gRPC proxy delays the renewal
// of a lease while any stream that has renewed it is open.
func (k *keepalives) retire() {
	k.generation.Add(1)
	for {
		select {
		case s := <-k.idle:
			s.close()
		default:
			return
		}
	}
}

// logIn makes the client library get a new token, unless it has got one since the given time.
// Opening a stream is the only way to ask for that.
func (k *keepalives) logIn(ctx context.Context, since time.Time) error {
	k.mu.Lock()
	if k.loggedIn.After(since) {
		k.mu.Unlock()
		return nil
	}
	k.retire()
	o := k.open()
	k.mu.Unlock()
	select {
	case <-o.done:
		return o.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// open starts to open a stream, unless it has already. The caller holds k.mu.
func (k *keepalives) open() *opening {
	if k.opening != nil {
		return k.opening
	}
	o := &opening{done: make(chan struct{})}
	k.opening = o
	go func() {
		defer close(o.done)
		ctx, cancel := context.WithCancel(k.ctx)
		s, err := k.leases.LeaseKeepAlive(ctx)
		k.mu.Lock()
		defer k.mu.Unlock()
		if k.opening, o.err = nil, err; err != nil {
			cancel()
			return
		}
		k.loggedIn = time.Now()
		k.put(stream{Lease_LeaseKeepAliveClient: s, close: cancel, generation: k.generation.Load()})
	}()
	return o
}
