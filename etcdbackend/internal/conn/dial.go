package conn

import (
	"context"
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
	"google.golang.org/grpc/status"

	"example.com/distlock/internal/lib/serverurl"
)

const (
	// loginTimeout limits the login for which clientv3.New waits.
	loginTimeout = 4 * time.Second
	// loginHeadStart is long, since each further login adds to the load when a fleet starts.
	loginHeadStart = 1500 * time.Millisecond
)

// Dial returns a client with the settings that docs/deploying/etcd.md recommends.
//
// A login gets no answer from a member that is frozen or cut off. So after each loginHeadStart, Dial lets
// another client try on new connections. The first result counts.
func Dial(ctx context.Context, u *serverurl.URL) (*clientv3.Client, error) {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	type result struct {
		cli *clientv3.Client
		err error
	}
	first := make(chan result, 1)
	var done atomic.Bool
	for {
		go func() {
			if cli, err := newClient(ctx, u); !done.Swap(true) {
				first <- result{cli, err}
			} else if err == nil {
				cli.Close()
			}
		}()
		select {
		case r := <-first:
			return r.cli, r.err
		case <-time.After(loginHeadStart):
		}
	}
}

func newClient(ctx context.Context, u *serverurl.URL) (*clientv3.Client, error) {
	// The client keeps its context, so ctx may end it only during the login.
	lifetime, cancel := context.WithCancel(context.Background())
	keep := context.AfterFunc(ctx, cancel)

	// After a timeout the library drops gRPC's error, which says why it has no connection.
	var loginErr atomic.Pointer[string]
	options := []grpc.DialOption{grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			err := invoke(ctx, method, req, reply, cc, opts...)
			if err != nil && method == pb.Auth_Authenticate_FullMethodName {
				if _, why, ok := strings.Cut(status.Convert(err).Message(), "connection error: "); ok {
					loginErr.Store(new(strings.Trim(strings.TrimPrefix(why, "desc = "), `"`)))
				}
			}
			return err
		})}
	if u.Param("password_file") != "" {
		options = append(options, grpc.WithChainUnaryInterceptor(currentPassword(u)))
	}
	if u.TLS != nil {
		options = append(options, grpc.WithTransportCredentials(currentTLS{credentials.NewTLS(u.TLS), u}))
	}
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
		Password:             u.Password(),
		TLS:                  u.TLS,
		DialKeepAliveTime:    5 * time.Second,
		DialKeepAliveTimeout: 5 * time.Second,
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
