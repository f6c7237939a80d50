package etcdbackend

import (
	"context"

	"google.golang.org/grpc"
)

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
