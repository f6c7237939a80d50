package conn

import (
	"context"
	"errors"
	"io"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// maxIdleStreams is as many renewals as distlock usually sends at the same time.
const maxIdleStreams = 8

// keepalives renews leases. Each renewal needs a stream, and all leases use the same streams.
//
// The TTL counts from the request, but an answer does not say which request it belongs to. So a
// stream carries one request at a time, and is used again only after the answer.
//
// A renewal as a unary call would be simpler. But it closes its side of the stream, and etcd's gRPC
// proxy then drops the answer.
type keepalives struct {
	leases pb.LeaseClient
	ctx    context.Context // of all streams
	idle   chan stream

	generation atomic.Int64 // streams of earlier generations are not used again
}

type stream struct {
	pb.Lease_LeaseKeepAliveClient
	close      context.CancelFunc
	generation int64
	used       bool // it has carried a renewal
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
	// Load balancers end idle streams. And a stream keeps the token with which it was opened.
	if s.used && (errors.Is(err, io.EOF) || status.Code(err) == codes.Internal || tokenRefused(err)) {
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

// take returns an idle stream, or else a new one.
func (k *keepalives) take(ctx context.Context) (stream, error) {
	select {
	case s := <-k.idle:
		return s, nil
	default:
	}
	lifetime, cancel := context.WithCancel(k.ctx)
	defer context.AfterFunc(ctx, cancel)()
	s, err := k.leases.LeaseKeepAlive(lifetime)
	if err != nil {
		cancel()
		return stream{}, err
	}
	return stream{Lease_LeaseKeepAliveClient: s, close: cancel, generation: k.generation.Load()}, nil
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
