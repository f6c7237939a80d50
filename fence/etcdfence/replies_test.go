package etcdfence_test

import (
	"context"
	"maps"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"pgregory.net/rapid"

	"example.com/distlock/fence/etcdfence"
	"example.com/distlock/fence/internal/fencetest"
)

var spoilers = map[string]func(*pb.TxnResponse){
	"empty":          (*pb.TxnResponse).Reset,
	"other branch":   func(r *pb.TxnResponse) { r.Succeeded = !r.Succeeded },
	"no response":    func(r *pb.TxnResponse) { r.Responses = nil },
	"nil response":   func(r *pb.TxnResponse) { r.Responses[0] = nil },
	"empty response": func(r *pb.TxnResponse) { r.Responses[0].Reset() },
	"two responses":  func(r *pb.TxnResponse) { r.Responses = slices.Repeat(r.Responses, 2) },
	"no key":         found(),
	"nil key":        found(nil),
	"no value":       found(&mvccpb.KeyValue{}),
	"short claim":    found(&mvccpb.KeyValue{Value: []byte(fencetest.Later.String()[:20])}),
	"our claim":      found(&mvccpb.KeyValue{Value: []byte(fencetest.Ours.String())}),
	"earlier claim":  found(&mvccpb.KeyValue{Value: []byte(fencetest.Earlier.String())}),
}

// found replaces the response with that of a Get.
func found(kvs ...*mvccpb.KeyValue) func(*pb.TxnResponse) {
	return func(r *pb.TxnResponse) {
		r.Responses[0].Response = &pb.ResponseOp_ResponseRange{ResponseRange: &pb.RangeResponse{Kvs: kvs}}
	}
}

func TestSpoiledReplies(t *testing.T) {
	s := newStore(t, connect(t))
	f := etcdfence.Fence{Prefix: s.prefix, Generation: fencetest.Ours.Generation}
	var fault string
	var nested bool // spoil the inner transaction, if it has run
	c := connect(t, grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, send grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		switch fault {
		case "not sent":
			return nil
		case "refused":
			return fencetest.ErrInjected
		}
		if err := send(ctx, method, req, reply, cc, opts...); err != nil || fault == "none" {
			return err
		}
		if fault == "reply lost" {
			return fencetest.ErrInjected
		}
		txn := reply.(*pb.TxnResponse)
		if inner := txn.Responses[0].GetResponseTxn(); nested && inner != nil {
			txn = inner
		}
		spoilers[fault](txn)
		return nil
	}))
	faults := append(slices.Sorted(maps.Keys(spoilers)), "not sent", "refused", "reply lost", "none")
	fencetest.SpoiledReplies(t, s, func(t *rapid.T, name string) (bool, error) {
		fault, nested = rapid.SampledFrom(faults).Draw(t, "fault"), rapid.Bool().Draw(t, "nested")
		_, err := f.Claim(t.Context(), c, name, fencetest.Ours.Token)
		return fault != "none", err
	})
}
