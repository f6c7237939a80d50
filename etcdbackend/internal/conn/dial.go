package conn

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"example.com/distlock/internal/lib/serverurl"
)

// loginTimeout limits the login for which clientv3.New waits.
const loginTimeout = 4 * time.Second

// Dial returns a client with the settings that docs/etcd.md recommends.
func Dial(ctx context.Context, u *serverurl.URL) (*clientv3.Client, error) {
	// The client keeps its context, so ctx may end it only during the login.
	lifetime, cancel := context.WithCancel(context.Background())
	keep := context.AfterFunc(ctx, cancel)

	// After a timeout the library drops gRPC's error, which says why it has no connection.
	var loginErr atomic.Pointer[string]
	options := []grpc.DialOption{limitHandshake(u.TLS), grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			err := invoke(ctx, method, req, reply, cc, opts...)
			if err != nil && method == pb.Auth_Authenticate_FullMethodName {
				if _, why, ok := strings.Cut(status.Convert(err).Message(), "connection error: "); ok {
					loginErr.Store(new(strings.Trim(strings.TrimPrefix(why, "desc = "), `"`)))
				}
			}
			return err
		})}
	if u.TLS != nil && u.TLS.ServerName != "" { // gRPC replaces it with the authority
		options = append(options, grpc.WithAuthority(u.TLS.ServerName))
	}
	if u.Dial != nil {
		options = append(options, grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return u.Dial(ctx, "tcp", address)
		}))
	}
	if u.Sent != nil {
		options = append(options, reportSent(u.Sent)...)
	}
	cli, err := clientv3.New(clientv3.Config{
		Context:              lifetime,
		Endpoints:            u.Hosts,
		Username:             u.User,
		Password:             u.Password,
		TLS:                  u.TLS,
		DialTimeout:          loginTimeout,
		DialKeepAliveTime:    5 * time.Second,
		DialKeepAliveTimeout: silenceLimit,
		DialOptions:          options,
		Logger:               zap.NewNop(),
	})
	if !keep() {
		if err == nil {
			cli.Close()
		}
		err = ctx.Err()
	}
	switch cause := loginErr.Load(); {
	case err == nil:
		return cli, nil
	case !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled):
		return nil, err
	case cause != nil:
		return nil, fmt.Errorf("no answer to the login: %w: %s", err, *cause)
	}
	return nil, fmt.Errorf("no answer to the login: %w", err)
}

// silenceLimit is how long a server may take to answer a ping or a handshake.
const silenceLimit = 5 * time.Second

// limitHandshake gives up a connection that is accepted and then stays silent, as when a load balancer
// has chosen a frozen member. config is nil without TLS.
//
// gRPC would wait for 20 s, which is most of the default TTL. Its MinConnectTimeout cannot be lowered
// instead: that includes the name lookup, which takes 5 s for each query to a dead name server.
func limitHandshake(config *tls.Config) grpc.DialOption {
	inner := insecure.NewCredentials()
	if config != nil {
		inner = credentials.NewTLS(config)
	}
	return grpc.WithTransportCredentials(limitedHandshake{inner})
}

type limitedHandshake struct {
	credentials.TransportCredentials
}

// ClientHandshake relies on gRPC to cancel ctx when the server's first HTTP/2 frame has arrived.
func (h limitedHandshake) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	giveUp := time.AfterFunc(silenceLimit, func() { conn.Close() })
	context.AfterFunc(ctx, func() { giveUp.Stop() })
	return h.TransportCredentials.ClientHandshake(ctx, authority, conn)
}

// reportSent returns the options with which gRPC calls sent for each request, and for each message on
// a stream.
func reportSent(sent func()) []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			sent()
			return invoke(ctx, method, req, reply, cc, opts...)
		}),
		grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			s, err := open(ctx, desc, cc, method, opts...)
			if err != nil {
				return nil, err
			}
			return reportingStream{s, sent}, nil
		}),
	}
}

type reportingStream struct {
	grpc.ClientStream
	sent func()
}

func (s reportingStream) SendMsg(m any) error {
	s.sent()
	return s.ClientStream.SendMsg(m)
}
