package redlockbackend

import (
	"context"
	"strings"
	"time"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/redlockbackend/internal/conn"
)

// A vote is split if the keys of rivals keep an owner from a majority, although no rival has one. Such keys prove
// nothing. They may belong to contenders that are about to give up, be orphans, or be a part of a majority whose
// other nodes are down. So TryLock returns ErrHeld only when it has seen one try on a majority. Until then:
//
//   - The contender that leads keeps its nodes, and tries again.
//   - The others release their nodes, and only read. If they tried again, each would take back the node next to
//     it before the leader's request arrives there.
//   - A key that stays for the time of two rounds counts as an orphan, since each try writes a new one. The
//     choice of the leader ignores such keys, and a reader that finds no others tries again.
//   - If such keys stay, and leave no majority of working nodes, the attempt fails with a QuorumError.
//
// A waiter that does not lead is refused instead of reading, since it will ask again anyway.

// A step is what an attempt does after a round that has not given it the lock.
type step uint8

const (
	stop  step = iota // release the nodes, and return the error
	retry             // keep the nodes, and try again
	watch             // release the nodes, and read them until the contenders are done
)

// stuckAfter is how long a key must be in the way until nobody is expected to remove it.
const stuckAfter = 4 * conn.SlowAnswer

// patience is how long a blocked round waits for the missing nodes. They may complete a majority, which others
// may already have seen. Earlier rounds do not wait, since they would keep their nodes from the other contenders.
// The time is enough for a new connection to a node that is 150 ms away.
const patience = 4 * stuckAfter

// blocked reports whether there is no holder, and stuck keys and the nodes without an answer leave no majority.
func (b *backend) blocked(votes *ballot) bool {
	stuck, missing := votes.stuck(), len(b.group.Nodes)-votes.answers
	return stuck > 0 && stuck+missing > b.spare && !votes.hasHolder(b.quorum)
}

// sightings has the keys that were in the way in the latest round, and when each was first seen. It is empty
// after a round that has found a holder.
type sightings map[string]time.Time

// date sets the age of a vote from a round that began at start.
func (s sightings) date(v vote, start time.Time) vote {
	if first, ok := s[v.key]; ok {
		v.age = start.Sub(first)
	}
	return v
}

// after returns the sightings after a round with a split vote.
func (s sightings) after(votes *ballot) sightings {
	next, now := make(sightings), time.Now()
	for v := range votes.keys() {
		first, ok := s[v.key]
		if !ok {
			first = now
		}
		next[v.key] = first
	}
	return next
}

// refused returns the next step after a round in which rivals had nodes, and the error if the attempt ends
// there. took is the duration of the round.
func (l *lock) refused(votes *ballot, took time.Duration) (step, error) {
	b := l.b
	if votes.hasHolder(b.quorum) {
		l.sightings = nil
		return stop, votes.refusal(b.quorum, took)
	}
	l.sightings = l.sightings.after(votes)
	votes.orphanAge = min(2*took, stuckAfter)
	err := b.noQuorum("acquire", tally{len(votes.granted), votes.refusals(), votes.failed})
	if b.blocked(votes) || len(votes.failed) > b.spare {
		return stop, err
	}
	next := watch
	if l.req.Waits {
		next, err = stop, votes.refusal(b.quorum, took)
	}
	if votes.leads(l.req.Owner, b.quorum) {
		next = retry
	}
	return next, err
}

// watch reads the nodes until no contender is at work. Then it returns nil, and the owner should try again.
// Otherwise it returns the error of the attempt. err and took are the result and the duration of the try.
func (l *lock) watch(ctx context.Context, retries *retrier, took time.Duration, err error) error {
	for retries.pause(ctx, took) {
		start := time.Now()
		votes := l.readRivals(ctx)
		took = time.Since(start)
		var next step
		if next, err = l.refused(votes, took); next == stop {
			break
		}
		if !votes.hasContender() {
			return nil
		}
	}
	return err
}

// readRivals returns the refusals that a try would get. It takes no node.
func (l *lock) readRivals(ctx context.Context) *ballot {
	start, votes := time.Now(), new(ballot)
	read := func(n *conn.Node) redisconn.Call { return l.b.guards[n.Index].Read(l.req.Name, l.keys.lock) }
	round := conn.NewRound(l.b.group, send(read, func(r redisconn.Reply) (redisnode.Value, error) {
		return redisnode.Content(r, l.keys.lock)
	}))
	round.Timeout = l.timeout()
	round.Undecided, round.Patience = func() bool { return l.b.blocked(votes) }, patience
	for n, v := range round.Answers(ctx) {
		if owner, _, _ := strings.Cut(v.Owner, "."); owner != "" && owner != l.req.Owner {
			votes.add(n, l.sightings.date(vote{verdict: "held", holder: owner, key: v.Owner, metadata: v.Metadata}, start))
		} else {
			votes.add(n, vote{})
		}
		if votes.hasHolder(l.b.quorum) {
			break
		}
	}
	votes.failed = round.Failed
	return votes
}

// A retrier limits the rounds of one attempt, and makes the pauses between them.
type retrier struct {
	waits  bool // see driver.Request
	pauses int
}

// A waiter gives up sooner than TryLock, since it polls again. A try that follows a read does not count.
const maxWaiterRounds, maxRounds = 6, 16

// pause waits for the next round, or returns false if the attempt must end. took is the duration of the latest round.
//
// A waiter gives the other contenders one round to release their nodes. TryLock counts the round as a part of its
// pause, since an idle leader blocks the name, and an idle reader misses short holders. Its pauses grow, since its
// rivals may be much farther from the nodes than it is. A long round counts only in part: the farthest node may
// not have answered yet, and another request to it would need a new connection.
func (r *retrier) pause(ctx context.Context, took time.Duration) bool {
	r.pauses++
	if took = min(took, stuckAfter); r.waits {
		return r.pauses < maxWaiterRounds && task.Sleep(ctx, took)
	}
	backoff := task.Backoff{First: time.Millisecond, Max: stuckAfter / 2, Factor: 2}
	return r.pauses < maxRounds && task.Sleep(ctx, max(took, backoff.Pause(r.pauses-1))-min(took, backoff.Max))
}
