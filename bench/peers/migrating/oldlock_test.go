package migrating

import (
	"cmp"
	"context"
	"testing"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/go-zookeeper/zk"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// These tests check what the page's functions add to each library: they end the work with the old lock, and leave
// no lock behind.

const shortTTL = 250 * time.Millisecond

// outliveKey returns work that waits for the end of its context, and then for that of a Redis key.
func outliveKey(t *testing.T, key string) Work {
	c := openRedis(t)
	return func(ctx context.Context) error {
		deadline, _ := ctx.Deadline()
		left := c.PTTL(t.Context(), key).Val() // negative if the key is gone
		if late := deadline.Sub(time.Now().Add(max(left, 0))); late > 0 {
			t.Errorf("the deadline of the work is %v after the end of the key", late)
		}
		must(t, ended(ctx))
		eventually(t, "the key has expired", func() bool { return c.Exists(t.Context(), key).Val() == 0 })
		return nil
	}
}

func TestRedsyncExpires(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	name := testbed.Name(t)
	m := redsync.New(goredis.NewPool(openRedis(t))).NewMutex(name, redsync.WithExpiry(shortTTL), redsync.WithTimeoutFactor(1))
	wantError(t, withRedsync(t.Context(), m, outliveKey(t, name)), redsync.ErrLockAlreadyExpired)
}

func TestRedislockExpires(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	name := testbed.Name(t)
	err := withRedislock(t.Context(), redislock.New(openRedis(t)), name, shortTTL, nil, outliveKey(t, name))
	wantError(t, err, redislock.ErrLockNotHeld)
}

func TestMutexLosesItsSession(t *testing.T) {
	t.Parallel()
	s := openSession(t)
	err := withMutex(t.Context(), s, testbed.Name(t), func(ctx context.Context) error {
		s.Orphan() // as when the renewals fail
		must(t, ended(ctx))
		return nil
	})
	wantError(t, err, context.Canceled)
}

// lostReply is a KV whose transactions take effect, but end like a canceled call.
type lostReply struct{ etcdserverpb.KVClient }

func (kv lostReply) Txn(ctx context.Context, r *etcdserverpb.TxnRequest, opts ...grpc.CallOption) (*etcdserverpb.TxnResponse, error) {
	_, err := kv.KVClient.Txn(ctx, r, opts...)
	return nil, cmp.Or(err, context.Canceled)
}

func TestMutexCanceledBeforeTheReply(t *testing.T) {
	t.Parallel()
	s, name := openSession(t), testbed.Name(t)
	c := s.Client()
	c.KV = clientv3.NewKVFromKVClient(lostReply{clientv3.RetryKVClient(c)}, c)
	wantError(t, withMutex(t.Context(), s, name, nothing), context.Canceled)
	must(t, concurrency.NewMutex(openSession(t), name).TryLock(t.Context()))
}

func TestZKLockAfterTheContextHasEnded(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(distlock.ErrLost)
	l := zk.NewLock(openZK(t), "/locks/"+testbed.Name(t), zk.WorldACL(zk.PermAll))
	wantError(t, withZKLock(ctx, l, nothing), distlock.ErrLost)
	wantError(t, l.Unlock(), zk.ErrNotLocked)
}
