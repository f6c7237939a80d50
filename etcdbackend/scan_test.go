package etcdbackend

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/internal/testbed"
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
	rng := rand.New(rand.NewPCG(1, 2))
	for kind, name := range map[string]func(int) string{
		"numbered": func(i int) string { return fmt.Sprint(n + i) },
		"random":   func(i int) string { return fmt.Sprintf("%x", uint64(i)<<40|rng.Uint64()>>24|1<<63) },
		"grouped":  func(i int) string { return fmt.Sprint("tenant-", 10+i/2500, "-monthly-invoices-", n+i) },
	} {
		b, server := newDriver(t, testbed.Etcd(t, 1).Addrs(), "x/").backend, &sortedKeys{}
		for i := range n {
			server.kvs = append(server.kvs, &mvccpb.KeyValue{Key: []byte(b.locks() + name(i) + "/7587890c5d1a7a02-0")})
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
		t.Logf("%s: %d requests, %d keys counted", kind, server.requests, server.counted)
		if !slices.Equal(got, server.kvs) || server.counted > 12*n || server.requests > 10*n/pageSize {
			t.Errorf("%s: the scan has found %d of %d keys, or its cost is too high", kind, len(got), n)
		}
	}
}
