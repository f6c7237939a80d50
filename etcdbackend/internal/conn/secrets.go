package conn

import (
	"context"
	"errors"
	"net"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"example.com/distlock/internal/serverurl"
)

// The client library takes a fixed password and fixed certificates. This file replaces them with those that a URL's files
// have now.

// currentTLS shakes hands with the current certificates.
type currentTLS struct {
	credentials.TransportCredentials
	url *serverurl.URL
}

func (c currentTLS) ClientHandshake(ctx context.Context, authority string, tcp net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return credentials.NewTLS(c.url.CurrentTLS()).ClientHandshake(ctx, authority, tcp)
}

func (c currentTLS) Clone() credentials.TransportCredentials { return c }

// currentPassword puts the user and the current password into each login.
func currentPassword(u *serverurl.URL) grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if method != pb.Auth_Authenticate_FullMethodName {
			return invoke(ctx, method, req, reply, cc, opts...)
		}
		try := func(password string) error {
			return invoke(ctx, method, &pb.AuthenticateRequest{Name: u.User, Password: password}, reply, cc, opts...)
		}
		if u.Param("password_file") == "" {
			return try(u.Password())
		}
		return u.LogIn("password", try, func(err error) bool { return errors.Is(rpctypes.Error(err), rpctypes.ErrAuthFailed) })
	}
}
