package conn

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// An rpc is a method of etcd's API. The generated clients of etcd 3.6 need a *grpc.ClientConn, so they cannot use a transport.
type rpc[Request, Reply any] string

const (
	rpcRange        rpc[pb.RangeRequest, pb.RangeResponse]                     = "/etcdserverpb.KV/Range"
	rpcTxn          rpc[pb.TxnRequest, pb.TxnResponse]                         = "/etcdserverpb.KV/Txn"
	rpcWatch        rpc[pb.WatchRequest, pb.WatchResponse]                     = "/etcdserverpb.Watch/Watch"
	rpcGrant        rpc[pb.LeaseGrantRequest, pb.LeaseGrantResponse]           = "/etcdserverpb.Lease/LeaseGrant"
	rpcKeepAlive    rpc[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse]   = "/etcdserverpb.Lease/LeaseKeepAlive"
	rpcTimeToLive   rpc[pb.LeaseTimeToLiveRequest, pb.LeaseTimeToLiveResponse] = "/etcdserverpb.Lease/LeaseTimeToLive"
	rpcRevoke       rpc[pb.LeaseRevokeRequest, pb.LeaseRevokeResponse]         = "/etcdserverpb.Lease/LeaseRevoke"
	rpcMemberList   rpc[pb.MemberListRequest, pb.MemberListResponse]           = "/etcdserverpb.Cluster/MemberList"
	rpcStatus       rpc[pb.StatusRequest, pb.StatusResponse]                   = "/etcdserverpb.Maintenance/Status"
	rpcAuthenticate rpc[pb.AuthenticateRequest, pb.AuthenticateResponse]       = "/etcdserverpb.Auth/Authenticate"
)

// send sends req on the current route.
func (m rpc[Request, Reply]) send(ctx context.Context, t *transport, req *Request, opts ...grpc.CallOption) (*Reply, error) {
	return m.sendOn(ctx, t, t.route.Load(), req, opts...)
}

func (m rpc[Request, Reply]) sendOn(ctx context.Context, t *transport, r *route, req *Request, opts ...grpc.CallOption) (*Reply, error) {
	reply := new(Reply)
	if err := t.invoke(ctx, r, string(m), req, reply, opts...); err != nil {
		return nil, err
	}
	return reply, nil
}

// open opens a stream on the current route.
func (m rpc[Request, Reply]) open(ctx context.Context, t *transport, opts ...grpc.CallOption) (grpc.BidiStreamingClient[Request, Reply], error) {
	s, err := t.newStream(ctx, string(m), opts...)
	if err != nil {
		return nil, err
	}
	return &grpc.GenericClientStream[Request, Reply]{ClientStream: s}, nil
}

// Watch makes t a pb.WatchClient.
func (t *transport) Watch(ctx context.Context, opts ...grpc.CallOption) (pb.Watch_WatchClient, error) {
	return rpcWatch.open(ctx, t, opts...)
}
