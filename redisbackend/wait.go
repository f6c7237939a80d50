package redisbackend

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"example.com/distlock/driver"
)

// How a waiter gets the lock:
//
//  1. Poll puts the owner into the queue, a sorted set. The core then calls Subscribe, and polls again.
//  2. The holder's release publishes a message for the first waiter. If that waiter has just polled, the release
//     also gives it the lock.
//  3. The message wakes the waiter, and Granted takes the number from it. If it has none, the waiter polls.
//  4. Messages can get lost, and an expiry sends none. So a waiter also polls at each heartbeat, and when
//     the lock would expire.
//
// All waiters queue, although both scripts must then look at the queue. If a release woke them all, all
// but one would ask in vain, which is slower than taking turns. An option would double the cases to test,
// and clients without the queue would starve behind those with it.
//
// A release grants the lock only to a waiter that is almost surely alive; see lock.lua. On a
// hot name that is every waiter, so a cycle takes two requests. The alternatives are worse:
//
//   - Always grant. Then each waiter that has died in the last 3 s costs a TTL.
//   - Never grant. Then a cycle takes three requests, and a change of holder two round trips instead of
//     one.
//   - Grant for three heartbeats, and let the new holder renew. Then a pause of 3 s would give two
//     holders to a user who has chosen a TTL of 30 s.

// A lock is not a driver.Queuer, whose Wait would need a copy of the core's subscriptions, pauses and retries.
var _ driver.Poller = (*lock)(nil)

// A waitState says whether an owner waits for a lock, and whether a message may grant it.
type waitState uint8

const (
	notWaiting     waitState = iota // the owner has not polled, or knows of its grant
	waiting                         // it has polled, and knows of no grant
	waitingInDoubt                  // the same, but its last poll may have reached a primary that has been replaced
)

// Poll implements driver.Poller. It is Acquire, but a refusal gives the owner a place in the queue.
func (l *lock) Poll(ctx context.Context) (uint64, error) {
	l.polls++
	if l.polls > 1 {
		l.b.ledger.forget(l) // distlock does not use a grant that has come too late
	}
	life := make([]byte, 0, 5) // on the stack
	if l.b.guard.KeepsCopies() && !l.shared() {
		life = append(life, '0') // a release may then hand this waiter a lock with a copy
	}
	life = strconv.AppendInt(life, 3*heartbeat(l.TTL).Milliseconds(), 10)
	number, err := l.acquire(ctx, string(life)+" "+strconv.Itoa(l.polls)+" "+l.b.id)
	held, refused := errors.AsType[*driver.HeldError](err)
	switch {
	case err == nil:
		l.wait = notWaiting
	case !refused && l.b.conn.ChecksPrimary():
		l.wait = waitingInDoubt
	default:
		l.wait = waiting
	}
	if refused {
		pause := l.pace.pause(l.TTL)
		held.Remaining = min(cmp.Or(held.Remaining, pause), pause)
	}
	return number, err
}

// Subscribe implements driver.Notifier. The names in a bucket share an inbox.
func (b *backend) Subscribe(ctx context.Context, name string) (<-chan struct{}, func(), error) {
	return b.conn.Subscribe(ctx, b.inbox(name), func(text string) bool { return parseMessage(text).name == name })
}

// Granted implements driver.Poller. A grant names the last poll that the server has received.
// One for an earlier poll does not count: it may have expired before the latest poll.
func (l *lock) Granted() (number uint64, ok bool) {
	// The lease counts from the last poll, since the waiter cannot know how long the message took.
	needsPoll := l.b.opt.ReplicaAck.N > 0 || l.shared() // only a poll waits for the replicas, or wakes other sharers
	if l.wait != waiting || needsPoll {
		return 0, false
	}
	poll := l.Owner + "." + strconv.Itoa(l.polls)
	l.b.conn.Latest(l.b.inbox(l.Name), func(text string) {
		if m := parseMessage(text); m.poll == poll {
			number = m.number
		}
	})
	if number == 0 {
		return 0, false
	}
	l.wait = notWaiting
	l.hold()
	return number, true
}

// A message tells a waiter that its turn has come. A release sends it.
type message struct {
	poll   string // the waiter's last poll: "<owner>.<count>"
	number uint64 // of the lock; 0 if the waiter must ask for it
	name   string
}

func parseMessage(text string) (m message) {
	m.poll, text, _ = strings.Cut(text, " ")
	text, m.name, _ = strings.Cut(text, " ")
	if number, err := strconv.ParseUint(text, 10, 64); err == nil {
		m.number = number
	}
	return m
}

func (b *backend) inbox(name string) string { return b.layout.Inbox(name, b.id) }

// heartbeat returns the longest time between the polls of a waiter. Its place lasts three times
// as long.
//
// The polls keep the place, since waiters must poll anyway: Redis does nothing when a key expires, and
// its messages can get lost. A place belongs to one attempt and not to a process, so a live process
// cannot keep an orphan alive.
func heartbeat(ttl time.Duration) time.Duration {
	return min(max(ttl/3, 100*time.Millisecond), time.Second)
}

// A pace times the polls of a waiter. Without notifications, a free lock is idle until the first
// waiter polls. So such a waiter polls sooner if few are ahead of it, and if the queue has just moved. A
// plain backoff would make the first waiter the slowest.
type pace struct {
	ahead int64     // waiters before this one
	moved time.Time // when ahead last changed; zero if the waiter gets notifications
}

// observe records the reply to a poll. ahead is negative if the reply does not have it.
func (p *pace) observe(ahead int64) {
	switch {
	case ahead < 0:
		*p = pace{}
	case ahead != p.ahead || p.moved.IsZero():
		*p = pace{ahead, time.Now()}
	}
}

// pause returns the longest time until the next poll.
func (p *pace) pause(ttl time.Duration) time.Duration {
	pause := heartbeat(ttl)
	pause -= rand.N(pause / 4) // so waiters that began together drift apart
	if !p.moved.IsZero() {
		turn := min(max(time.Since(p.moved)/4, time.Millisecond), pause)
		pause = min(pause, turn*time.Duration(min(p.ahead, 100)+1))
	}
	return pause
}
