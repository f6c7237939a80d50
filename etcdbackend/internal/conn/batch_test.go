package conn

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/internal/harness/testbed"
)

func TestFullServerRefusesBatch(t *testing.T) {
	t.Parallel()
	c := open(t, testbed.Etcd(t, 1, testbed.Own(), testbed.EtcdArgs("--quota-backend-bytes=1000000")).Addrs()[0])
	for ctx, full := bounded(t), false; !full && ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		_, err := c.cli.Put(ctx, "filler", strings.Repeat("x", 400_000))
		full = OutOfSpace(err)
	}
	put := func(key string) call {
		return call{key, &pb.TxnRequest{Success: Ops{OpPut(key, "", clientv3.NoLease)}}, new(atomic.Bool)}
	}
	for _, r := range c.sendBatch(bounded(t), []call{put("a"), put("b")}) {
		if !OutOfSpace(r.err) {
			t.Errorf("got %v, want the error of a full server", r.err)
		}
	}
}
