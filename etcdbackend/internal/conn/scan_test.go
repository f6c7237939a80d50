package conn

import (
	"context"
	"fmt"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
)

// sortedKeys answers reads of ranges as a server does, without the time that it takes to fill one.
type sortedKeys struct {
	pb.KVClient
	kvs               []*mvccpb.KeyValue
	requests, counted int
}

func (s *sortedKeys) Range(_ context.Context, req *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	index := func(key []byte) int {
		i, _ := slices.BinarySearchFunc(s.kvs, key, func(kv *mvccpb.KeyValue, key []byte) int { return slices.Compare(kv.Key, key) })
		return i
	}
	kvs := s.kvs[index(req.Key):index(req.RangeEnd)]
	s.requests, s.counted = s.requests+1, s.counted+len(kvs)
	return &pb.RangeResponse{Header: &pb.ResponseHeader{}, Kvs: kvs[:min(len(kvs), PageSize)], Count: int64(len(kvs))}, nil
}

// If each range went to the end, the server would count each of these keys 25 times.
func TestScanCountsFewKeys(t *testing.T) {
	t.Parallel()
	const root, n = "x/lock/", 50_000
	c, server := offline(t), &sortedKeys{}
	for i := range n {
		key := fmt.Appendf(nil, "%stenant-%02d-monthly-invoices-%05d/7587890c5d1a7a02-0", root, i/2500, i)
		server.kvs = append(server.kvs, &mvccpb.KeyValue{Key: key})
	}
	c.kv = server
	var got []*mvccpb.KeyValue
	for s := c.Scan(root, ""); s.More(); {
		r, err := s.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, r.Kvs...)
	}
	if !slices.Equal(got, server.kvs) || server.counted > 10*n || server.requests > 12*n/PageSize {
		t.Errorf("found %d of %d keys with %d requests, which have counted %d", len(got), n, server.requests, server.counted)
	}
}
