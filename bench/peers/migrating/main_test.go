// Package migrating tests the recipes of docs/using/migrating.md with the real libraries.
package migrating

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"example.com/distlock"
	_ "example.com/distlock/etcdbackend"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
	_ "example.com/distlock/redisbackend"
	_ "example.com/distlock/zkbackend"
)

func TestMain(m *testing.M) { testbed.Main(m) }

// patience limits each wait for something that must happen.
const patience = 30 * time.Second

// patient returns a context that ends after patience, or with the test.
func patient(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

var (
	must       = expect.NoError
	eventually = expect.Within(patience, 2*time.Millisecond)
)

func redisURL(t *testing.T) string { return "redis://" + testbed.Redis(t).Addr() }
func etcdURL(t *testing.T) string  { return "etcd://" + testbed.Etcd(t, 1).Addrs()[0] }
func zkURL(t *testing.T) string    { return "zookeeper://" + testbed.ZooKeeper(t, 1).Addrs()[0] }

// The following functions each open a new connection, and close it at the end of the test.

func open(t *testing.T, url string) *distlock.Client {
	c, err := distlock.Open(t.Context(), url)
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func openRedis(t *testing.T) *redis.Client {
	c := redis.NewClient(&redis.Options{Addr: testbed.Redis(t).Addr()})
	t.Cleanup(func() { c.Close() })
	return c
}

func openSession(t *testing.T) *concurrency.Session {
	c, err := clientv3.New(clientv3.Config{Endpoints: testbed.Etcd(t, 1).Addrs(), Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { c.Close() })
	s, err := concurrency.NewSession(c)
	must(t, err)
	t.Cleanup(func() { s.Close() })
	return s
}

func openZK(t *testing.T) *zk.Conn {
	c, _, err := zk.Connect(testbed.ZooKeeper(t, 1).Addrs(), patience, zk.WithLogger(silent{}))
	must(t, err)
	t.Cleanup(c.Close)
	return c
}

type silent struct{}

func (silent) Printf(string, ...any) {}

func nothing(context.Context) error { return nil }

// ended is work that waits for the end of its context.
func ended(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-time.After(patience):
		return errors.New("the context of the work has not ended")
	}
}

func wantError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}
