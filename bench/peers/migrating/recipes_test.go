package migrating

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-zookeeper/zk"
	"github.com/redis/go-redis/v9"
	"go.etcd.io/etcd/client/v3/concurrency"

	"example.com/distlock"
	"example.com/distlock/fence/redisfence"
)

// The rest of this file is the Go code of docs/using/migrating.md.

type Work = func(ctx context.Context) error

// withBoth is version B. withOld runs work under the old lock.
func withBoth(ctx context.Context, next distlock.Locker, name string, withOld func(context.Context, Work) error, work Work) error {
	return distlock.Do(ctx, next, name, func(ctx context.Context, _ *distlock.Lock) error {
		return withOld(ctx, work)
	})
}

func withRedsync(ctx context.Context, m *redsync.Mutex, work Work) (err error) {
	if err := m.LockContext(ctx); err != nil {
		return err
	}
	defer func() {
		_, unlockErr := m.Unlock() // without ctx, which may have ended
		err = errors.Join(err, unlockErr)
	}()
	held, cancel := context.WithDeadline(ctx, m.Until())
	defer cancel()
	return work(held)
}

func withRedislock(ctx context.Context, c *redislock.Client, key string, ttl time.Duration, o *redislock.Options, work Work) (err error) {
	lock, err := c.Obtain(ctx, key, ttl, o)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Release(context.WithoutCancel(ctx))) }()
	asked := time.Now() // Obtain does not say when its last attempt began, so ask what is left
	left, err := lock.TTL(ctx)
	if err != nil {
		return err
	}
	held, cancel := context.WithDeadline(ctx, asked.Add(left-left/100)) // 1 % for clock drift
	defer cancel()
	return work(held)
}

func withMutex(ctx context.Context, s *concurrency.Session, prefix string, work Work) (err error) {
	held, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.Ctx(), cancel)() // s.Ctx ends when s.Done is closed
	m := concurrency.NewMutex(s, prefix)
	if err := m.Lock(held); err != nil {
		if strings.HasPrefix(m.Key(), prefix) { // Lock leaves its key if the first request has no reply
			_, deleteErr := s.Client().Delete(s.Ctx(), m.Key())
			err = errors.Join(err, deleteErr)
		}
		return err
	}
	defer func() { err = errors.Join(err, m.Unlock(s.Ctx())) }()
	return work(held)
}

func withZKLock(ctx context.Context, l *zk.Lock, work Work) (err error) {
	if err := l.Lock(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Unlock()) }()
	if ctx.Err() != nil { // the new lock may have been lost during the wait
		return context.Cause(ctx)
	}
	return work(ctx)
}

type Job = func(ctx context.Context, lock *distlock.Lock) error

func onceOnBoth(ctx context.Context, next, old distlock.Locker, name string, keep time.Duration, job Job) (ran bool, err error) {
	_, err = distlock.Once(ctx, next, name, keep, func(ctx context.Context, _ *distlock.Lock) (err error) {
		ran, err = distlock.Once(ctx, old, name, keep, job)
		return err
	})
	return ran, err
}

func claimBoth(ctx context.Context, tx *redis.Tx, next, old *distlock.Lock) error {
	if err := (redisfence.Fence{Prefix: "fence2"}).Claim(ctx, tx, next.Name(), next.Token()); err != nil {
		return err
	}
	return redisfence.Fence{}.Claim(ctx, tx, old.Name(), old.Token())
}
