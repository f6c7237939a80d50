package main

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
	"github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// The number is stored in a string in Redis, a node in ZooKeeper, and a key in etcd.
const (
	key  = "example-counter"
	node = "/" + key
)

// A store is a connection to the number.
type store struct {
	get   func(ctx context.Context) (int, error)
	set   func(ctx context.Context, n int) error
	close func() error
}

// onRedis keeps the number in a string. With Redlock, that is on the first node.
func onRedis(addrs []string) (*store, error) {
	client := redis.NewClient(&redis.Options{Addr: addrs[0]})
	return &store{
		get:   func(ctx context.Context) (int, error) { return client.Get(ctx, key).Int() },
		set:   func(ctx context.Context, n int) error { return client.Set(ctx, key, n, 0).Err() },
		close: client.Close,
	}, nil
}

// onZooKeeper keeps the number in a node. It calls Sync before each read, since a ZooKeeper
// server may lag behind the others: without Sync, a worker that holds the lock could still
// read an old number.
func onZooKeeper(addrs []string) (*store, error) {
	conn, _, err := zk.Connect(addrs, 10*time.Second, zk.WithLogInfo(false))
	if err != nil {
		return nil, err
	}
	return &store{
		get: func(context.Context) (int, error) {
			if _, err := conn.Sync(node); err != nil {
				return 0, err
			}
			data, _, err := conn.Get(node)
			if err != nil {
				return 0, err
			}
			return strconv.Atoi(string(data))
		},
		set: func(_ context.Context, n int) error {
			data := []byte(strconv.Itoa(n))
			_, err := conn.Set(node, data, -1)
			if errors.Is(err, zk.ErrNoNode) {
				_, err = conn.Create(node, data, 0, zk.WorldACL(zk.PermAll))
			}
			return err
		},
		close: func() error { conn.Close(); return nil },
	}, nil
}

// onEtcd keeps the number in a key. It needs no Sync, since etcd's reads are linearizable.
func onEtcd(addrs []string) (*store, error) {
	client, err := clientv3.New(clientv3.Config{Endpoints: addrs, Logger: zap.NewNop()})
	if err != nil {
		return nil, err
	}
	return &store{
		get: func(ctx context.Context) (int, error) {
			got, err := client.Get(ctx, key)
			if err != nil {
				return 0, err
			}
			if len(got.Kvs) == 0 {
				return 0, errors.New("the key " + key + " does not exist")
			}
			return strconv.Atoi(string(got.Kvs[0].Value))
		},
		set: func(ctx context.Context, n int) error {
			_, err := client.Put(ctx, key, strconv.Itoa(n))
			return err
		},
		close: client.Close,
	}, nil
}

// inMemory keeps the number in a variable. As on the servers, each read and each write is
// atomic, but an increment is not.
func inMemory() func([]string) (*store, error) {
	var number atomic.Int64
	return func([]string) (*store, error) {
		return &store{
			get:   func(context.Context) (int, error) { return int(number.Load()), nil },
			set:   func(_ context.Context, n int) error { number.Store(int64(n)); return nil },
			close: func() error { return nil },
		}, nil
	}
}
