package main

import (
	"context"
	"errors"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"example.com/distlock/etcdbackend"
)

var etcdContestants = []contestant{
	{name: rawName, open: rawEtcd},
	{name: "concurrency", waits: true, open: openConcurrency},
	{name: distlockName, waits: true, open: func(addrs []string, w workload) (*client, error) {
		c, err := newEtcd(addrs)
		if err != nil {
			return nil, err
		}
		l, err := etcdbackend.New(c, nil, distlockOptions(w)...)
		return distlockClient(l, err, c.Close)
	}},
}

// newEtcd returns a client with the settings that etcdbackend.New recommends.
func newEtcd(addrs []string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Endpoints:            addrs,
		DialKeepAliveTime:    5 * time.Second,
		DialKeepAliveTimeout: 5 * time.Second,
		Logger:               zap.NewNop(),
	})
}

// rawEtcd needs one transaction to put the key if it is absent, and one to delete it if it
// is still the same key. All keys of a client have the same lease.
func rawEtcd(addrs []string, _ workload) (*client, error) {
	c, err := newEtcd(addrs)
	if err != nil {
		return nil, err
	}
	session, err := concurrency.NewSession(c, concurrency.WithTTL(int(ttl.Seconds())))
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return &client{
		mutex: func(name string) (mutex, error) {
			var revision int64
			put := clientv3.OpPut(name, "", clientv3.WithLease(session.Lease()))
			absent := clientv3.Compare(clientv3.CreateRevision(name), "=", 0)
			return mutex{
				lock: func(ctx context.Context) error {
					reply, err := c.Txn(ctx).If(absent).Then(put).Commit()
					if err != nil {
						return err
					}
					if !reply.Succeeded {
						return errors.New("the key exists")
					}
					revision = reply.Header.Revision
					return nil
				},
				unlock: func(ctx context.Context) error {
					same := clientv3.Compare(clientv3.CreateRevision(name), "=", revision)
					_, err := c.Txn(ctx).If(same).Then(clientv3.OpDelete(name)).Commit()
					return err
				},
			}, nil
		},
		close: closers{session, c}.Close,
	}, nil
}

// openConcurrency opens one session for the whole client. If goroutines share a name, it
// opens one for each goroutine: a session has only one key for each name, so its goroutines
// do not exclude each other.
func openConcurrency(addrs []string, w workload) (*client, error) {
	c, err := newEtcd(addrs)
	if err != nil {
		return nil, err
	}
	var session *concurrency.Session
	var opened closers
	return &client{
		mutex: func(name string) (mutex, error) {
			if session == nil || w.contended() {
				if session, err = concurrency.NewSession(c, concurrency.WithTTL(int(ttl.Seconds()))); err != nil {
					return mutex{}, err
				}
				opened = append(opened, session)
			}
			m := concurrency.NewMutex(session, name)
			return mutex{lock: m.Lock, unlock: m.Unlock}, nil
		},
		close: func() error { return errors.Join(opened.Close(), c.Close()) },
	}, nil
}
