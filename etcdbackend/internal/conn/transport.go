package conn

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// A transport sends requests on the current route. It checks replies, and leaves retries to its caller.
type transport struct {
	route    *atomic.Pointer[route] // shared by the transports of a Conn
	password bool                   // the library logs in: for each stream, and when the server refuses its token
	opening  atomic.Int32           // number of running calls of NewStream
}

func newTransport(cli *clientv3.Client, current *atomic.Pointer[route]) *transport {
	return &transport{route: current, password: cli.Username != "" && cli.Password != ""}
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
//   - It would log in within the timeout of the request, once for each request. retry logs in
//     instead.
func (t *transport) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	return t.invoke(ctx, t.route.Load(), method, args, reply, opts...)
}

func (t *transport) invoke(ctx context.Context, r *route, method string, args, reply any, opts ...grpc.CallOption) error {
	ctx, cancel := r.bind(metadata.NewOutgoingContext(ctx, requireLeader))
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
	case err == nil:
		r.answers.Add(1)
	case tokenErr.Load() != nil:
		return *tokenErr.Load()
	}
	return err
}

// needsLogin reports whether a request that has failed with err can succeed after a login.
func (t *transport) needsLogin(err error) bool {
	if !t.password || err == nil {
		return false
	}
	err = rpctypes.Error(err)
	return errors.Is(err, rpctypes.ErrInvalidAuthToken) || errors.Is(err, rpctypes.ErrAuthOldRevision) || errors.Is(err, rpctypes.ErrUserEmpty)
}

// NewStream opens a checkedStream.
func (t *transport) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	t.opening.Add(1)
	defer t.opening.Add(-1)
	r := t.route.Load()
	s, err := t.openFirst(ctx, r, func(ctx context.Context, onEnd grpc.CallOption) (grpc.ClientStream, error) {
		return r.cc.NewStream(ctx, desc, method, append(slices.Clip(opts), onEnd)...)
	})
	switch {
	case err == nil:
		return checkedStream{s, make(map[int64]bool)}, nil
	case r.ctx.Err() != nil:
		return nil, errRouteReplaced
	}
	return nil, err
}

// maxLogins is how often openFirst calls open: within 31.5 s.
const maxLogins = 6

var (
	errNoLogin       = status.Error(codes.Unavailable, "no answer to the login")
	errRouteReplaced = status.Error(codes.Unavailable, "the connection was replaced")
)

// openFirst calls open, and returns the first result.
//
// A login without an answer may be lost, like any request. But it may also be slow, since the
// server computes a bcrypt hash for each. So openFirst calls open again without canceling the
// earlier calls. Its pauses double, so that it adds little to the work of a busy server.
func (t *transport) openFirst(ctx context.Context, r *route, open func(ctx context.Context, onEnd grpc.CallOption) (grpc.ClientStream, error)) (grpc.ClientStream, error) {
	if !t.password {
		ctx, cancel := r.bind(ctx)
		return open(ctx, grpc.OnFinish(func(error) { cancel() }))
	}
	type result struct {
		stream grpc.ClientStream
		err    error
		keep   func() bool // keeps the stream open when openFirst returns
	}
	results := make(chan result, maxLogins)
	running, stop := context.WithCancel(context.Background())
	defer stop()
	for n := range maxLogins {
		// Without a connection, logins would pile up, and reach the server together when it is back.
		if n == 0 || r.cc.GetState() == connectivity.Ready {
			ctx, cancel := r.bind(ctx)
			keep := context.AfterFunc(running, cancel)
			go func() {
				s, err := open(ctx, grpc.OnFinish(func(error) { cancel() }))
				results <- result{s, err, keep}
			}()
		}
		select {
		case first := <-results:
			if first.err == nil {
				first.keep()
			}
			return first.stream, first.err
		case <-time.After(firstTimeout << n):
		}
	}
	return nil, errNoLogin
}
