package main

import (
	"context"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/zkbackend"
)

var zookeeperContestants = []contestant{
	{name: "zk.Lock", waits: true, open: openZKLock},
	{name: distlockName, waits: true, open: func(addrs []string, w workload) (*client, error) {
		l, err := zkbackend.New(addrs, nil, distlockOptions(w)...)
		return distlockClient(l, err, func() error { return nil })
	}},
}

func openZKLock(addrs []string, _ workload) (*client, error) {
	c, _, err := zk.Connect(addrs, ttl, zk.WithLogInfo(false))
	if err != nil {
		return nil, err
	}
	return &client{
		mutex: func(name string) (mutex, error) {
			l := zk.NewLock(c, "/"+name, zk.WorldACL(zk.PermAll))
			return mutex{
				lock:   func(context.Context) error { return l.Lock() },
				unlock: func(context.Context) error { return l.Unlock() },
			}, nil
		},
		close: func() error { c.Close(); return nil },
	}, nil
}
