package redisbackend

import (
	"context"
	"errors"
	"fmt"
	"time"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/redisconn"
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
	l.b.conn.AskReplicas(ctx, l.b.layout.Leases(l.Name), 2*l.b.guard.Policy.AfterPromotion()) // as in leases.lua
	w.pause = task.Backoff{First: time.Millisecond, Max: ackTime / 10, Factor: 2}.Next(w.pause)
	return task.Sleep(ctx, w.pause)
}
