package redlockbackend

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/redlockbackend/internal/conn"
)

// How a waiter gets the lock:
//
//  1. Each node that refuses its Poll gives it a place in a queue. The core then calls Subscribe.
//  2. At a release, each node publishes a message (lua/release.lua). At first that wakes all waiters
//     (onRelease), and names a gate: the one node that they should ask first.
//  3. While there is a gate, each node wakes only the first waiter in its queue (onTurn).
//  4. A woken waiter acquires the lock like any other client.
//
// So the queues only save requests: if they disagree or get lost, several waiters ask at once, or one
// asks at its next poll. Each node has a queue, so a dead node loses no wake-up. With 8 clients, a lock
// costs 11 requests and one message. Waking all waiters would cost 20 requests and 40 messages.
//
// Tickets keep the queues of all nodes in the same order. A ticket is the lowest counter of the nodes
// that have refused the waiter, so no client's clock has a say. Waiters that arrive while the counter
// stands still get the same ticket, and their random owner IDs decide. For this reason, and since TryLock
// ignores the queues, the driver does not claim FIFO. Timestamps as tickets would starve a client whose
// clock is fast.

// Poll is like Acquire, but the nodes that refuse the owner give it a place in their queues.
func (l *lock) Poll(ctx context.Context) (uint64, error) {
	woken, gate, free := notWoken, gate{}, false
	l.b.subscriptions.visit(l.req.Name, func(s *subscription) {
		woken, gate, free = s.woken, s.gate, s.free
		s.woken, s.waiter = notWoken, l.req.Owner
	})
	w := &l.waiter
	mode, rival := w.nextMode(woken, gate), w.rival
	if free { // the gate would only cost a round trip
		mode.gate = nil
	}
	number, err := l.acquire(ctx, mode)
	l.b.subscriptions.visit(l.req.Name, func(s *subscription) { s.free = err == nil && w.polls == 0 })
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

// A queueMode says how an attempt treats other waiters. With the zero value, it ignores them.
type queueMode struct {
	queues bool       // a refusal gives the owner a place
	yields bool       // a node leaves a free lock to a waiter that is ahead in its queue
	gate   *conn.Node // if not nil, this node is asked first, and its refusal ends the attempt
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

// nextMode returns the mode of the next poll. Waiters usually yield: otherwise the last holder would take
// the lock again.
func (w *waiter) nextMode(woken wakeUp, g gate) queueMode {
	if w.polls == 0 {
		return queueMode{queues: true, yields: true, gate: g.node}
	}
	// A stalled waiter may be behind a dead one. And a waiter that has not heard of a gate lately may
	// not hear of its turn either. Both would wait in vain if they yielded.
	m := queueMode{queues: true, yields: woken != wokenAlone && !w.stalled && g.recent()}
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

// The first poll for a contended lock is almost always refused. So it goes to one node, the gate,
// and the waiter takes a place only in that node's queue. If its turn does not come soon, it asks
// all nodes, and takes a place on each. A name no longer counts as contended once a first poll has got it.
//
// A holder that knows no recent gate, or one that has failed, wakes all waiters with its release.
// It also chooses the next gate: a random node of its majority. The release message of that node
// has a suffix. So all waiters learn of the same node, in whatever order they list the nodes. They
// ask it first, and only the waiter that gets the lock there goes on.
//
// So the gate also moves away from a node that is dead, slow, or has an orphaned key. Sorting the nodes
// would need names on which all clients agree. But addresses differ between clients, and run_id needs
// INFO and changes with each restart. The fastest node would favor the clients in its zone.
//
// The gate only saves requests. A lock still needs a majority, which need not include the gate. TryLock
// asks no gate, since one node cannot tell whether the lock is held.
type gate struct {
	node  *conn.Node // nil until a release has named one
	named time.Time  // when that was
}

// gateSuffix follows the owner in the release message of the gate.
const gateSuffix = "*"

// gateLife is how long holders keep a gate. Then they name a new one, since the old one may have
// become slow, or some waiters may have missed its message.
const gateLife = time.Second

func (g gate) recent() bool { return g.node != nil && time.Since(g.named) < gateLife }

// askGate sends the request of a round to the gate, if there is one that answers. It returns a HeldError if
// another owner was there first. Otherwise the caller goes on with the round.
func (l *lock) askGate(ctx context.Context, round *conn.Round[vote], gate *conn.Node) *driver.HeldError {
	if gate == nil || gate.Silent() {
		return nil
	}
	soon := min(l.b.group.MinorityTimeout(0), l.timeout())
	v, ok := round.Peek(ctx, gate, soon/4)
	if !ok || v.verdict != "held" {
		return nil
	}
	l.waiter.refusedBy(v)
	// There will be no notification if that owner gets no majority, or if the gate fails.
	return &driver.HeldError{Remaining: min(v.left, soon), Metadata: v.metadata}
}

// chooseGate picks the next gate from the first majority of the nodes that have granted the lock.
func (l *lock) chooseGate(granted []*conn.Node) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nextGate = granted[rand.N(l.b.quorum)]
}

// gateWorks reports whether the release can be expected to remove the lock from the gate. Otherwise
// it would not wake the waiters that have their only place there. The mutex is held.
func (l *lock) gateWorks() bool {
	return l.gate != nil && !l.gate.Silent() && l.nodes[l.gate.Index].mayHave()
}

// Subscribe listens for releases of name on all nodes, and returns when a majority has the subscription.
func (b *backend) Subscribe(ctx context.Context, name string) (<-chan struct{}, func(), error) {
	s := &subscription{name: name, hints: b.layout.Hints(name), released: make(chan struct{}, 1), published: make(map[string]int)}
	b.subscriptions.add(s)
	handlerFor := func(n *conn.Node) redisconn.Handler { return nodeHandler{b, s, n} }
	onNodes := b.group.Subscribe(ctx, handlerFor, b.channels(name)...)
	stop := func() {
		onNodes.Stop()
		b.subscriptions.remove(s)
	}
	if listening := count(ctx, onNodes.Confirmations(), b.won); !b.won(listening) {
		stop()
		return nil, nil, b.noQuorum("subscribe", listening)
	}
	return s.released, stop, nil
}

// subscriptions lets a waiter find what its backend has heard of a name.
type subscriptions struct {
	mu     sync.Mutex // also guards each subscription
	byName map[string][]*subscription
}

func (s *subscriptions) add(sub *subscription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byName == nil {
		s.byName = make(map[string][]*subscription)
	}
	s.byName[sub.name] = append(s.byName[sub.name], sub)
}

func (s *subscriptions) remove(sub *subscription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byName[sub.name] = slices.DeleteFunc(s.byName[sub.name], func(other *subscription) bool { return other == sub })
	if len(s.byName[sub.name]) == 0 {
		delete(s.byName, sub.name)
	}
}

// visit calls f for each subscription to name. Only names that had a waiter in the last seconds have one.
func (s *subscriptions) visit(name string, f func(*subscription)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sub := range s.byName[name] {
		f(sub)
	}
}

// A nodeHandler passes the messages of one node to a subscription.
type nodeHandler struct {
	b    *backend
	sub  *subscription
	node *conn.Node
}

func (h nodeHandler) OnMessage(channel, message string) {
	owner, name, _ := strings.Cut(message, " ")
	if name != h.sub.name { // all names in a bucket have the same channels
		return
	}
	h.b.subscriptions.mu.Lock()
	defer h.b.subscriptions.mu.Unlock()
	if channel == h.sub.hints {
		h.sub.onRelease(h.node, owner, h.b.quorum)
	} else {
		h.sub.onTurn(owner)
	}
}

func (h nodeHandler) OnGap(channel string) {
	if channel != h.sub.hints { // a node counts once, although it confirms two channels
		return
	}
	h.b.subscriptions.mu.Lock()
	defer h.b.subscriptions.mu.Unlock()
	h.sub.onGap(h.b.quorum)
}

// A subscription is what a backend has heard of one name.
type subscription struct {
	name      string
	hints     string // the channel of its releases
	released  chan struct{}
	published map[string]int // number of nodes that have published a release, by owner
	gaps      int            // new connections of nodes
	latest    string         // owner of the latest release that a majority has published
	gate      gate
	waiter    string // owner of the latest poll
	woken     wakeUp // since that poll
	free      bool   // that poll was the owner's first, and got the lock
}

// maxPublished limits the releases that a subscription remembers while it hears only a minority of the nodes.
const maxPublished = 1000

// onRelease is called for each node that publishes the release of a lock by owner. It
// notifies the waiter when a majority of the nodes has done so. Before that, an attempt would
// fail, since the other nodes still have the lock.
//
// If the gate is later than the majority, it may have refused the waiter. So onRelease notifies
// the waiter again.
func (s *subscription) onRelease(n *conn.Node, owner string, quorum int) {
	owner, isGate := strings.CutSuffix(owner, gateSuffix)
	if n == s.gate.node && owner == s.latest {
		s.notify(wokenWithAll)
	}
	if isGate {
		s.gate = gate{n, time.Now()}
	}
	if len(s.published) == maxPublished && s.published[owner] == 0 {
		clear(s.published)
	}
	if s.published[owner]++; s.published[owner] == quorum {
		clear(s.published) // older releases no longer matter
		s.latest = owner
		s.notify(wokenWithAll)
	}
}

// onGap notifies the waiter after a majority of new connections, since it may have missed a release. If other nodes
// are down, fewer can be enough to miss one. Then the waiter's next poll finds it.
func (s *subscription) onGap(quorum int) {
	s.gaps++
	if s.gaps%quorum == 0 {
		s.notify(notWoken)
	}
}

// onTurn is called for each node that wakes owner as the first in its queue. One node is enough,
// since the owner may have no other place. If the release has not reached the other nodes yet, they
// refuse the owner, and wake it again.
func (s *subscription) onTurn(owner string) {
	if owner == s.waiter {
		clear(s.published) // older releases no longer matter
		s.notify(wokenAlone)
	}
}

func (s *subscription) notify(how wakeUp) {
	s.woken = max(s.woken, how)
	select {
	case s.released <- struct{}{}:
	default:
	}
}
