package etcdbackend

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/internal/harness/testbed"
)

// sortedKeys answers reads of ranges as a server does, without the time that it takes to fill one.
type sortedKeys struct {
	clientv3.KV
	kvs               []*mvccpb.KeyValue
	requests, counted int
}

func (s *sortedKeys) Do(_ context.Context, op clientv3.Op) (clientv3.OpResponse, error) {
	index := func(key []byte) int {
		i, _ := slices.BinarySearchFunc(s.kvs, key, func(kv *mvccpb.KeyValue, key []byte) int { return slices.Compare(kv.Key, key) })
		return i
	}
	kvs := s.kvs[index(op.KeyBytes()):index(op.RangeBytes())]
	s.requests, s.counted = s.requests+1, s.counted+len(kvs)
	return (&clientv3.GetResponse{Kvs: kvs[:min(len(kvs), pageSize)], Count: int64(len(kvs))}).OpResponse(), nil
}

// If each range went to the end, the server would count each of these keys 25 times.
func TestScanCountsFewKeys(t *testing.T) {
	t.Parallel()
	const n = 50_000
	b, server := newDriver(t, testbed.Etcd(t, 1).Addrs(), "x/").backend, &sortedKeys{}
	for i := range n {
		key := fmt.Appendf(nil, "%stenant-%02d-monthly-invoices-%05d/7587890c5d1a7a02-0", b.locks(), i/2500, i)
		server.kvs = append(server.kvs, &mvccpb.KeyValue{Key: key})
	}
	b.kv = server
	var got []*mvccpb.KeyValue
	for s := b.newScan(b.locks(), ""); s.more(); {
		r, err := s.next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, r.Kvs...)
	}
	if !slices.Equal(got, server.kvs) || server.counted > 10*n || server.requests > 12*n/pageSize {
		t.Errorf("found %d of %d keys with %d requests, which have counted %d", len(got), n, server.requests, server.counted)
	}
}
