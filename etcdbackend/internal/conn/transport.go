package conn

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// A transport sends requests on the current route. It checks replies, and leaves retries to its caller.
type transport struct {
	route    *atomic.Pointer[route] // shared by the transports of a Conn
	password bool                   // the Conn can log in
	opening  atomic.Int32           // number of running calls of NewStream

	// tokenWorked says that a request for keys has succeeded since the last login. Some servers take any token for
	// other requests.
	tokenWorked atomic.Bool
}

// requireLeader replaces the caller's metadata, which are meant for other servers. etcd would take a token in them
// for a login, and log it.
var requireLeader = metadata.Pairs(rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)

// Invoke sends a request. A member that has no leader refuses it at once. A reply that does not
// answer the request becomes ErrReply.
//
// Invoke cancels the request's context to keep the library from doing two things:
//
//   - It would repeat the request without reporting it, after the errors Canceled and
//     DeadlineExceeded, which a gRPC proxy may return.
//   - It would repeat a request whose token the server has refused. retry logs in first.
func (t *transport) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	return t.invoke(ctx, t.route.Load(), method, args, reply, opts...)
}

func (t *transport) invoke(ctx context.Context, r *route, method string, args, reply any, opts ...grpc.CallOption) error {
	ctx, cancel := bind(metadata.NewOutgoingContext(ctx, requireLeader), r.ctx)
	defer cancel()
	var tokenErr atomic.Pointer[error]
	err := r.cc.Invoke(ctx, method, args, reply, append(slices.Clip(opts), grpc.OnFinish(func(err error) {
		if t.needsLogin(err) {
			tokenErr.Store(new(err))
			cancel()
		} else if code := status.Code(err); code == codes.Canceled || code == codes.DeadlineExceeded {
			cancel()
		}
	}))...)
	switch {
	case err == nil && !answers(args, reply):
		return ErrReply
	case err == nil && (method == pb.KV_Txn_FullMethodName || method == pb.KV_Range_FullMethodName):
		t.tokenWorked.Store(true)
	case err != nil && tokenErr.Load() != nil:
		return *tokenErr.Load()
	}
	return err
}

// needsLogin reports whether a request that has failed with err can succeed after a login.
func (t *transport) needsLogin(err error) bool {
	err = rpctypes.Error(err)
	return t.password && (errors.Is(err, rpctypes.ErrInvalidAuthToken) || errors.Is(err, rpctypes.ErrAuthOldRevision) || errors.Is(err, rpctypes.ErrUserEmpty))
}

// NewStream opens a checkedStream.
func (t *transport) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	t.opening.Add(1)
	defer t.opening.Add(-1)
	r := t.route.Load()
	ctx, cancel := bind(ctx, r.ctx)
	s, err := r.cc.NewStream(ctx, desc, method, append(slices.Clip(opts), grpc.OnFinish(func(error) { cancel() }))...)
	if err == nil {
		return checkedStream{s, make(map[int64]bool)}, nil
	}
	cancel()
	if r.ctx.Err() != nil {
		return nil, errRouteReplaced
	}
	return nil, err
}

var errRouteReplaced = status.Error(codes.Unavailable, "the connection was replaced")
