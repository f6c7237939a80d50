package etcdbackend

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/serverurl"
)

func init() { serverurl.Register(serverurl.Scheme{Name: "etcd", Port: "2379", Open: openURL}) }

func openURL(ctx context.Context, u *serverurl.URL) (driver.Driver, error) {
	if u.Path != "" {
		return nil, fmt.Errorf("%w: server URL: nothing may follow the hosts of etcd; for a prefix, write ?prefix=name", distlock.ErrInvalid)
	}
	o := &Options{Prefix: u.Prefix(defaultPrefix, "/")}
	if _, err := o.layout(); err != nil {
		return nil, err
	}
	cli, err := clientFor(ctx, u)
	if err != nil {
		err = fmt.Errorf("etcd at %s: %w", strings.Join(u.Hosts, ","), err)
		if errors.Is(err, rpctypes.ErrAuthFailed) {
			err = &driver.PermanentError{Err: err}
		}
		return nil, err
	}
	b, err := newBackend(cli, o)
	if err != nil {
		cli.Close()
		return nil, err
	}
	b.ownsClient, b.scoped, b.visitor = true, u.Scoped(), u.Visitor
	return b, nil
}

// loginTimeout limits the login for which clientv3.New waits.
const loginTimeout = 4 * time.Second

// clientFor returns a client with the settings that docs/etcd.md recommends.
func clientFor(ctx context.Context, u *serverurl.URL) (*clientv3.Client, error) {
	// The client keeps its context, so ctx may end it only during the login.
	lifetime, cancel := context.WithCancel(context.Background())
	keep := context.AfterFunc(ctx, cancel)

	// After a timeout the library drops gRPC's error, which says why it has no connection.
	var loginErr atomic.Pointer[string]
	options := []grpc.DialOption{limitHandshake(u.TLS), grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			err := invoke(ctx, method, req, reply, cc, opts...)
			if err != nil && method == etcdserverpb.Auth_Authenticate_FullMethodName {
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
