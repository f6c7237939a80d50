package conn

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/stats"

	"example.com/distlock/internal/lib/serverurl"
)

// NewClient returns a client with the settings that docs/deploying/etcd.md recommends. It sends no request, and
// leaves the login to Conn.FirstLogin, which can get around a member that is frozen or cut off.
func NewClient(u *serverurl.URL) (*clientv3.Client, error) {
	var options []grpc.DialOption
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
		options = append(options, grpc.WithStatsHandler(reportSent(u.Sent)))
	}
	config := clientv3.Config{
		Endpoints:            u.Hosts,
		TLS:                  u.TLS,
		DialKeepAliveTime:    5 * time.Second,
		DialKeepAliveTimeout: 5 * time.Second,
		DialOptions:          options,
		Logger:               zap.NewNop(),
	}
	password := u.Password()
	if u.User == "" || password == "" {
		return clientv3.New(config)
	}
	// With a password, New logs in. Without one, the client could never send a token.
	config.Username, config.Password = u.User, password
	config.DialOptions = slices.Insert(options, 0, grpc.WithChainUnaryInterceptor(skipFirstLogin()))
	return clientv3.New(config)
}

// skipFirstLogin answers the first login itself, with a token that no server accepts.
func skipFirstLogin() grpc.UnaryClientInterceptor {
	var skipped atomic.Bool
	return func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if login, ok := reply.(*pb.AuthenticateResponse); ok && !skipped.Swap(true) {
			login.Token = "none"
			return nil
		}
		return invoke(ctx, method, req, reply, cc, opts...)
	}
}

// reportSent is a gRPC stats.Handler that is called for each request, and for each message on a stream.
type reportSent func()

func (sent reportSent) HandleRPC(_ context.Context, s stats.RPCStats) {
	if _, ok := s.(*stats.OutPayload); ok {
		sent()
	}
}

func (reportSent) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (reportSent) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (reportSent) HandleConn(context.Context, stats.ConnStats)                       {}
