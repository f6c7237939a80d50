package migrating

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-zookeeper/zk"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// These functions run work under the lock of another library. Copy one, and pass it to withBoth of
// docs/using/migrating.md as withOld:
//
//	func(ctx context.Context, w Work) error { return withRedsync(ctx, rs.NewMutex(name), w) }

// withRedsync ends the work's context when the lease runs out. It does not notice if Redis loses the key before that.
// If your work calls Extend, replace the deadline with a timer that you reset after each success.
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

// withRedislock is like withRedsync. If your work calls Refresh, it needs the same timer.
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

// withMutex keeps the weaknesses of etcd's Mutex. Its holder may learn that the session has ended only after another
// holder has begun, and never learns that its key was deleted. After a failed Lock, a delayed request can still create
// the key, which then lasts as long as the session.
//
// A Mutex on "account" also waits for one on "account/7". In distlock these are unrelated.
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

// withZKLock cannot cancel its wait, and never learns of a loss.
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
