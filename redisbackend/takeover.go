package redisbackend

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/core/task"
	"example.com/distlock/internal/lib/redisconn"
)

// A quarantine keeps a new primary from granting a lock that is held on the old one. This file covers the
// other direction. A holder that renews on the new primary expires on the old one, which may not know that
// it has been replaced. So with a quarantine, the scripts record each lease beyond its expiry. Before a
// client takes over from an expired holder, the replicas must show that they still follow this primary.
// Without that proof, the lock stays closed until an old primary would have stopped.
//
// Package internal/test/failover checks this rule. The alternatives are worse:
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

// acquireOrTakeOver repeats acquire while a takeover waits for the replicas. So TryLock gets the lock of a
// crashed holder too, if they answer within the time limit of its request.
func (l *lock) acquireOrTakeOver(ctx context.Context, waiter string) (uint64, error) {
	var began time.Time
	for pause := time.Millisecond; ; pause = min(2*pause, ackTime/10) {
		number, err := l.acquire(ctx, waiter)
		refusal, refused := errors.AsType[*takeoverError](err)
		if !refused {
			return number, err
		}
		if began.IsZero() {
			began = time.Now()
		}
		if refusal.replicas == 0 || time.Since(began) >= ackTime {
			return 0, l.d.at(err)
		}
		if l.d.askReplicas(ctx, l.Name); !task.Sleep(ctx, pause) {
			return 0, l.d.at(err)
		}
	}
}

// askReplicas makes the replicas acknowledge at once, which WAIT does after a write on its connection. That
// only saves time. So there is one request at a time, and none again if the user may not call WAIT.
func (d *redisDriver) askReplicas(ctx context.Context, name string) {
	if !d.asking.CompareAndSwap(false, true) {
		return
	}
	go func() {
		c, leases := d.c, d.layout.Leases(name)
		if d.shards != nil {
			if primary := d.shards.primary(ctx, leases); primary != nil {
				c = primary
			}
		}
		p := c.Pipeline()
		p.PExpire(ctx, leases, d.opt.Quarantine)
		p.Do(ctx, "WAIT", 1, 1)
		_, err := p.Exec(ctx)
		d.asking.Store(redis.HasErrorPrefix(err, "NOPERM"))
	}()
}
