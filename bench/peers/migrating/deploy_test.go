package migrating

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/go-zookeeper/zk"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// A version of the program runs work under its locks.
type version = func(context.Context, Work) error

// A move leads from an old lock to a backend of distlock.
type move struct {
	name string
	url  func(*testing.T) string                 // of the new backend
	old  func(t *testing.T, name string) version // connects, and returns version A
}

const (
	poll   = 2 * time.Millisecond
	oldTTL = 2 * patience // no test can wait for an old lock that was left behind
)

var moves = []move{
	{"redsync", redisURL, func(t *testing.T, name string) version {
		r := redsync.New(goredis.NewPool(openRedis(t)))
		return func(ctx context.Context, work Work) error {
			m := r.NewMutex(name, redsync.WithExpiry(oldTTL), redsync.WithRetryDelay(poll), redsync.WithTries(int(patience/poll)))
			return withRedsync(ctx, m, work)
		}
	}},
	{"redislock", redisURL, func(t *testing.T, name string) version {
		c, o := redislock.New(openRedis(t)), &redislock.Options{RetryStrategy: redislock.LinearBackoff(poll)}
		return func(ctx context.Context, work Work) error { return withRedislock(ctx, c, name, oldTTL, o, work) }
	}},
	{"concurrency.Mutex", etcdURL, func(t *testing.T, name string) version {
		s := openSession(t)
		return func(ctx context.Context, work Work) error { return withMutex(ctx, s, "/locks/"+name, work) }
	}},
	{"zk.Lock", zkURL, func(t *testing.T, name string) version {
		c := openZK(t)
		return func(ctx context.Context, work Work) error {
			defer time.AfterFunc(patience, c.Close).Stop() // nothing else ends the wait
			return withZKLock(ctx, zk.NewLock(c, "/locks/"+name, zk.WorldACL(zk.PermAll)), work)
		}
	}},
	{"distlock on Redis", etcdURL, func(t *testing.T, name string) version {
		return only(open(t, redisURL(t)), name)
	}},
}

func only(l distlock.Locker, name string) version {
	return func(ctx context.Context, work Work) error {
		return distlock.Do(ctx, l, name, func(ctx context.Context, _ *distlock.Lock) error { return work(ctx) })
	}
}

// connect returns version A, B or C, with connections of its own.
func (m move) connect(t *testing.T, letter rune, name string) version {
	switch letter {
	case 'A':
		return m.old(t, name)
	case 'B':
		next, old := open(t, m.url(t)), m.old(t, name)
		return func(ctx context.Context, work Work) error { return withBoth(ctx, next, name, old, work) }
	default:
		return only(open(t, m.url(t)), name)
	}
}

// A counter misses an update if two of them overlap.
type counter struct{ value, updates atomic.Int64 }

func (c *counter) add(context.Context) error {
	read := c.value.Load()
	time.Sleep(2 * time.Millisecond)
	c.value.Store(read + 1)
	c.updates.Add(1)
	return nil
}

// A worker updates a counter until stop is called, which waits for the update in progress.
type worker struct {
	updates atomic.Int64
	stop    func()
}

func startWorker(t *testing.T, v version, c *counter) *worker {
	var stopping atomic.Bool
	var running sync.WaitGroup
	w := &worker{stop: func() { stopping.Store(true); running.Wait() }}
	t.Cleanup(w.stop)
	running.Go(func() {
		for !stopping.Load() {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			err := v(ctx, c.add)
			cancel()
			if err != nil {
				t.Error(err)
				return
			}
			w.updates.Add(1)
			time.Sleep(poll) // or a worker could keep a lock without a queue to itself
		}
	})
	return w
}

// deploy starts a fleet with the first of versions, and replaces its workers one by one with each
// further version. In each mix of versions, every worker makes several updates. deploy returns how
// many updates the workers have made, and how many of them are missing from the counter.
func (m move) deploy(t *testing.T, versions string) (made, missing int64) {
	const size, updatesPerMix = 3, 3
	name, c := testbed.Name(t), new(counter)
	var fleet []*worker
	for _, letter := range versions {
		for range size {
			fleet = append(fleet, startWorker(t, m.connect(t, letter, name), c))
			if len(fleet) > size {
				fleet[0].stop()
				fleet = slices.Delete(fleet, 0, 1)
			}
			var goals []int64
			for _, w := range fleet {
				goals = append(goals, w.updates.Load()+updatesPerMix)
			}
			for i, w := range fleet {
				eventually(t, "each worker has made its updates", func() bool { return t.Failed() || w.updates.Load() >= goals[i] })
			}
		}
	}
	for _, w := range fleet {
		w.stop()
	}
	return c.updates.Load(), c.updates.Load() - c.value.Load()
}

func forEachMove(t *testing.T, test func(*testing.T, move)) {
	t.Parallel()
	for _, m := range moves {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			test(t, m)
		})
	}
}

func TestRollingDeployAndRollback(t *testing.T) {
	tier.Slow(t)
	forEachMove(t, func(t *testing.T, m move) {
		made, missing := m.deploy(t, "ABCBA")
		if missing != 0 {
			t.Error("lost update")
		}
		t.Logf("%d of %d updates are missing", missing, made)
	})
}

// The control: the same deploy must notice when version B is left out.
func TestRollingDeployWithoutB(t *testing.T) {
	tier.Slow(t)
	forEachMove(t, func(t *testing.T, m move) {
		eventually(t, "an update is missing", func() bool {
			made, missing := m.deploy(t, "AC")
			t.Logf("%d of %d updates are missing", missing, made)
			return missing > 0 || t.Failed()
		})
	})
}

func TestBReleasesBothLocksAfterItsContextHasEnded(t *testing.T) {
	forEachMove(t, func(t *testing.T, m move) {
		name := testbed.Name(t)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		must(t, m.connect(t, 'B', name)(ctx, func(ctx context.Context) error {
			cancel()
			return ended(ctx)
		}))
		must(t, m.connect(t, 'B', name)(patient(t), nothing))
	})
}
