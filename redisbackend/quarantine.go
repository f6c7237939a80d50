package redisbackend

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/core/task"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/redisnode"
)

// A quarantine keeps a new primary from granting a lock that is held on the old one. This file covers the
// other direction. A holder that renews on the new primary expires on the old one, which may not know that
// it has been replaced. So with a quarantine, the scripts record each lease beyond its expiry. Before a
// client takes over from an expired holder, the replicas must show that they still follow this primary.
// Without that proof, the lock stays closed until an old primary would have stopped.
//
// Package internal/test/model/redis checks this rule. The alternatives are worse:
//
//   - Grant nothing while INFO shows that the replicas lag. A primary that was frozen finds their old
//     acknowledgements, and sees no lag. And the death of its only replica would stop all locks.
//   - Renew nothing during a quarantine. Then each failover would end all locks.
//   - Let WAIT confirm each grant, as ReplicaAck does. That needs another permission, and no Cluster.

// ackTime is how long a call waits for the replicas. Unless they are asked, they acknowledge once a second.
const ackTime = 1500 * time.Millisecond

// A takeoverError is the refusal of takeover.lua. It does not match driver.ErrHeld: the last holder has
// probably crashed, so TryDo must not skip its work silently.
type takeoverError struct {
	left     time.Duration
	replicas int64
}

func (e *takeoverError) Error() string {
	cause := "not all replicas have confirmed"
	if e.replicas == 0 {
		cause = "no replica is connected to confirm"
	}
	return fmt.Sprintf("the lock has expired, but is in quarantine for at most another %v: %s that this server is still the primary", e.left, cause)
}

// parseTakeover returns nil unless reply is the refusal of takeover.lua.
func parseTakeover(reply []any) *takeoverError {
	if len(reply) != 3 || reply[0] != "takeover" {
		return nil
	}
	left, ok1 := reply[1].(int64)
	replicas, ok2 := reply[2].(int64)
	if !ok1 || !ok2 {
		return nil
	}
	return &takeoverError{redisconn.TimeLeft(left), replicas}
}

// A takeoverWait repeats an acquire while the server waits for its replicas. So TryLock gets the lock of
// a crashed holder too, if they answer within the time limit of its request.
type takeoverWait struct {
	began time.Time
	pause time.Duration
}

// retry reports whether an acquire that has failed with err should be repeated. If so, it pauses first.
func (w *takeoverWait) retry(ctx context.Context, l *lock, err error) bool {
	refusal, ok := errors.AsType[*takeoverError](err)
	if !ok || refusal.replicas == 0 {
		return false
	}
	if w.began.IsZero() {
		w.began = time.Now()
	} else if time.Since(w.began) >= ackTime {
		return false
	}
	l.b.conn.AskReplicas(ctx, l.b.layout.Leases(l.Name), l.b.opt.Quarantine)
	w.pause = task.Backoff{First: time.Millisecond, Max: ackTime / 10, Factor: 2}.Next(w.pause)
	return task.Sleep(ctx, w.pause)
}

// noticeQuarantine adds the server's address to err if it is the refusal of a quarantine. If that has just
// begun, it begins in the other buckets too. noticeQuarantine waits for that, since a program may exit at the error.
func (b *backend) noticeQuarantine(ctx context.Context, name string, err error) error {
	q, inQuarantine := errors.AsType[*redisnode.QuarantineError](err)
	if inQuarantine && q.Began {
		limit := observeTime
		if end, ok := ctx.Deadline(); ok {
			limit = min(limit, time.Until(end)/2) // the caller must get this error, and no timeout
		}
		b.starter.Start(func(f func()) { waitFor(ctx, limit, f) }, b.conn.Run, b.layout, b.firstBucket(ctx, b.layout.Lock(name)))
	}
	if _, takeover := errors.AsType[*takeoverError](err); inQuarantine || takeover {
		return b.conn.At(err)
	}
	return err
}

// firstBucket returns the first bucket of the primary that has key, or 0 if it has none.
func (b *backend) firstBucket(ctx context.Context, key string) int {
	primary := b.conn.Primary(ctx, key)
	for first := range redisnode.Buckets {
		if b.conn.Primary(ctx, b.layout.Server(first)) == primary {
			return first
		}
	}
	return 0
}

// observeTime limits the wait for a quarantine to begin in all buckets, since a shard may be silent.
const observeTime = time.Second

// observeShards shows each primary of a Cluster one of its buckets. So any new client begins the quarantine after a
// failover, and not only the next one that wants a lock on that shard. Errors only delay that.
func (b *backend) observeShards() {
	ctx, cancel := context.WithTimeout(context.Background(), observeTime)
	defer cancel()
	seen := map[*redis.Client]bool{b.conn.Primary(ctx, b.layout.Version()): true} // Check has observed that one
	var shards sync.WaitGroup
	for bucket := range redisnode.Buckets {
		if primary := b.conn.Primary(ctx, b.layout.Server(bucket)); primary != nil && !seen[primary] {
			seen[primary] = true
			shards.Go(func() { _ = redisnode.Observe(ctx, b.conn.Run, b.layout, bucket, bucket) })
		}
	}
	shards.Wait()
}

// waitFor runs f in a goroutine, and returns when f has returned, the limit is over, or ctx has ended.
func waitFor(ctx context.Context, limit time.Duration, f func()) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	go func() {
		defer cancel()
		f()
	}()
	<-ctx.Done()
}
