package conn

import (
	"context"
	"net"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	etcdcredentials "go.etcd.io/etcd/client/v3/credentials"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/stats"

	"example.com/distlock/internal/serverurl"
)

// Open returns a Conn for u, and the client that it uses. It sends no request, and leaves the login to TryLogin and
// FirstLogin, which can get around a member that is frozen or cut off.
func Open(u *serverurl.URL, prefix string) (*Conn, *clientv3.Client, error) {
	config := Config(u)
	if config.Password == "" {
		cli, err := clientv3.New(config)
		if err != nil {
			return nil, nil, err
		}
		return New(cli, prefix), cli, nil
	}
	token := etcdcredentials.NewPerRPCCredentialBundle()
	cli, err := clientv3.New(withToken(config, token))
	if err != nil {
		return nil, nil, err
	}
	return newConn(cli, &account{original: cli, passwordless: cli, token: token}, prefix), cli, nil
}

// Config returns the settings of a client for u. Its keepalives drop a dead connection within seconds instead of minutes.
func Config(u *serverurl.URL) clientv3.Config {
	options := []grpc.DialOption{grpc.WithChainUnaryInterceptor(currentPassword(u))}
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
	if u.User != "" {
		config.Username, config.Password = u.User, u.Password()
	}
	return config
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
