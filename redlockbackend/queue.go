package redlockbackend

import (
	"context"
	"errors"

	"example.com/distlock/driver"
)

// A node that refuses a waiter gives it a place in a queue (queue.lua), and a release wakes only
// the first waiter of each node. That waiter then acquires the lock like any other client. So the
// queues only save requests: if they disagree or get lost, several waiters ask at once, or one
// asks at its next poll. Each node has a queue, so a dead node loses no wake-up. With 8 clients, a lock
// costs 11 requests and one message. Waking all waiters would cost 20 requests and 40 messages.
//
// Tickets keep the queues of all nodes in the same order. A ticket is the counter of the node that
// first refused the waiter, so no client's clock has a say. Waiters that arrive while the counter
// stands still get the same ticket, and their random owner IDs decide. For this reason, and since TryLock
// ignores the queues, the driver does not claim FIFO. Timestamps as tickets would starve a client whose
// clock is fast.

// A manner says how an attempt treats other waiters. With the zero manner, it ignores them.
type manner struct {
	queues bool  // a refusal gives the owner a place
	yields bool  // a node leaves a free lock to a waiter that is ahead in its queue
	gate   *node // if not nil, this node is asked first, and its refusal ends the attempt
}

// A wakeUp says how a release has woken a waiter.
type wakeUp uint8

const (
	notWoken wakeUp = iota
	wokenWithAll
	wokenAlone
)

// A waiter is what an owner remembers from poll to poll.
type waiter struct {
	polls   int
	refused bool   // the latest poll has returned a HeldError
	ticket  uint64 // 0 until a node has refused the owner
	rival   string // the owner for which it was last refused
	stalled bool   // the last two polls had the same rival
}

// manner returns the manner of the next poll. Waiters usually yield: otherwise the last holder would take
// the lock again.
func (w *waiter) manner(woken wakeUp, g gate) manner {
	if w.polls == 0 {
		return manner{queues: true, yields: true, gate: g.node}
	}
	// A stalled waiter may be behind a dead one. And a waiter that has not heard of a gate lately may
	// not hear of its turn either. Both would wait in vain if they yielded.
	m := manner{queues: true, yields: woken != wokenAlone && !w.stalled && g.recent()}
	if woken == wokenWithAll && w.refused { // otherwise a try may have left keys on other nodes
		m.gate = g.node
	}
	return m
}

// refusedBy records the votes for a rival. The waiter keeps the lowest ticket, so that a node with a
// fast clock cannot send it to the end of the queue.
func (w *waiter) refusedBy(votes ...vote) {
	for _, v := range votes {
		if w.rival = v.holder; w.ticket == 0 || v.counter < w.ticket {
			w.ticket = v.counter
		}
	}
}

// Poll is like Acquire, but the nodes that refuse the owner give it a place in their queues.
func (l *lock) Poll(ctx context.Context) (uint64, error) {
	woken, gate := l.d.subscriptions.poll(l.keys.hints, l.req)
	w := &l.waiter
	m, rival := w.manner(woken, gate), w.rival
	number, err := l.contend(ctx, m)
	w.polls++
	w.refused, w.stalled = errors.Is(err, driver.ErrHeld), w.rival == rival
	if err == nil && gate.recent() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.gate = gate.node
	}
	return number, err
}

// Granted returns false, since only the owner can collect a majority.
func (*lock) Granted() (uint64, bool) { return 0, false }

// poll records that r is about to poll. It returns how the waiter was woken since the last poll, and
// the gate. Only names that had a waiter in the last seconds have a subscription, and so a gate.
func (s *subscriptions) poll(channel string, r driver.Request) (woken wakeUp, g gate) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for sub := range s.byChannel[channel] {
		if sub.name == r.Name {
			woken, g = sub.woken, sub.gate
			sub.woken, sub.waiter = notWoken, r.Owner
		}
	}
	return woken, g
}
