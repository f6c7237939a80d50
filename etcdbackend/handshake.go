package etcdbackend

import (
	"context"
	"crypto/tls"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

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
