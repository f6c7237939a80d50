package redlockbackend

import (
	"sync"
	"time"

	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/redlockbackend/internal/conn"
)

// An orphan is a key that its owner has given up. It blocks its name on one node, for at most one TTL. But
// if nodes fail one after another, orphans can block a majority. So a lock records what each node may have:
//
//	the node                           the release
//	has refused each request           is not needed
//	has granted the lock               removes the key
//	has not answered the acquire yet   waits for a moment
//	may still receive a request        also leaves a tombstone, which refuses that request
//	fails the release                  is repeated when the node answers again

// nodeState is what a lock knows about one node.
type nodeState struct {
	has        bool   // the node has granted the lock
	unresolved int    // requests with an unknown outcome, which may still acquire the lock there
	unsent     int    // those of them that have failed before they were sent
	removed    uint64 // the latest try that a release has removed, or may have removed
	refused    bool   // the node may have refused a try, and given a waiter a place in its queue
	awaited    uint64 // the latest try that was sent, until it has a result; then 0
	unreleased uint64 // a try whose release has failed, until noteOrphan has judged it; then 0
	onResult   func() // if not nil, called then
}

func (s *nodeState) mayHave() bool { return s.has || s.unresolved > 0 }

// beginAcquire records that a try is about to be sent to n. It returns the argument that counts the copies.
func (l *lock) beginAcquire(n *conn.Node, try uint64) *redisconn.Sends {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := &l.nodes[n.Index]
	s.unresolved++
	s.awaited = try
	return &redisconn.Sends{TTL: l.req.TTL}
}

// endAcquire records the result of a try on n.
func (l *lock) endAcquire(n *conn.Node, try uint64, sends *redisconn.Sends, answered, granted bool) {
	l.mu.Lock()
	s := &l.nodes[n.Index]
	if answered && !sends.MayArriveLate() {
		s.unresolved--
	} else if sends.Count() == 0 {
		s.unsent++
	}
	s.has = s.has || granted
	s.refused = s.refused || !granted || sends.MayArriveLate()
	var onResult func()
	if s.awaited == try {
		onResult, s.onResult, s.awaited = s.onResult, nil, 0
		l.noteOrphan(n)
	}
	l.mu.Unlock()
	if onResult != nil {
		onResult()
	}
}

// mayRefill reports whether n may get the lock back. After a release, it must not. If the
// result is true, a later release will leave a tombstone on n, which stops a refill that
// arrives late.
func (l *lock) mayRefill(n *conn.Node) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.released {
		return false
	}
	l.nodes[n.Index].unresolved++
	return true
}

// afterAcquire calls release when n has answered the acquire, or has had some time to. The program
// may release the lock before the slower nodes have answered. Usually they answer a moment later.
// A release that is sent earlier must leave a tombstone there, a key that can exist as long as the TTL.
// With five nodes, each short lock would leave one or two.
func (l *lock) afterAcquire(n *conn.Node, release func()) {
	l.mu.Lock()
	s := &l.nodes[n.Index]
	if s.awaited == 0 {
		l.mu.Unlock()
		release()
		return
	}
	defer l.mu.Unlock()
	timer := time.AfterFunc(min(l.b.group.MinorityTimeout(0), l.b.group.LongTimeout()/2), release)
	s.onResult = func() {
		if timer.Stop() {
			release()
		}
	}
}

// A nodeRelease is what a release must do on one node.
type nodeRelease struct {
	sends       *redisconn.Sends
	needed      bool   // the node may have the lock
	granted     bool   // the node has granted it
	repeated    bool   // an earlier release has removed the lock, or may have removed it
	leavesQueue bool   // the owner may have a place there
	wakesOne    bool   // it is enough to wake the first waiter
	gateSuffix  string // empty unless the node is the next gate
}

// beginRelease records that a try is about to be released on n.
func (l *lock) beginRelease(n *conn.Node, try uint64) nodeRelease {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := &l.nodes[n.Index]
	rel := nodeRelease{
		sends:  &redisconn.Sends{TTL: l.req.TTL, Before: s.unresolved > 0},
		needed: s.mayHave(), granted: s.has, repeated: s.removed == try,
	}
	if rel.needed {
		s.removed = max(s.removed, try)
	}
	if l.released { // otherwise a try has failed, and the owner still waits
		mayHavePolled := l.waiter.polls > 0 || l.foreign
		rel.leavesQueue = mayHavePolled && (s.refused || s.unresolved > 0) // the refusal may be on its way
		rel.wakesOne = l.gate != nil
	}
	if n == l.nextGate {
		rel.gateSuffix = gateSuffix
	}
	return rel
}

// endRelease records the reply to a release, and reports whether n had the lock, or may have had it.
func (l *lock) endRelease(n *conn.Node, try uint64, rel nodeRelease, r redisconn.Reply) (had bool, err error) {
	removed, err := redisnode.Owned(r)
	if err != nil {
		removed = rel.sends.Count() > 0
	}
	had = rel.repeated || removed || rel.sends.Count() > 1
	l.mu.Lock()
	defer l.mu.Unlock()
	s := &l.nodes[n.Index]
	if err != nil {
		s.unreleased = max(s.unreleased, try)
		l.noteOrphan(n)
	}
	if !had && s.removed == try {
		s.removed = 0
	}
	return had, err
}

// noteOrphan adds a try whose release has failed to the orphans of n. It needs the result of the acquire, which may
// never have been sent. Such tries would crowd out the real orphans of a node that is down. The mutex is held.
func (l *lock) noteOrphan(n *conn.Node) {
	s := &l.nodes[n.Index]
	if s.unreleased == 0 || s.awaited != 0 {
		return
	}
	if s.has || s.unresolved > s.unsent {
		l.b.orphans[n.Index].add(orphan{l, s.unreleased, time.Now().Add(l.req.TTL)})
	}
	s.unreleased = 0
}

// orphans are the tries that could not be released on one node.
type orphans struct {
	mu    sync.Mutex
	tries []orphan
}

type orphan struct {
	lock    *lock
	try     uint64
	expires time.Time
}

// maxOrphans limits the memory that is used for a node while it is down.
const maxOrphans = 10_000

func (o *orphans) add(tries ...orphan) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.tries) < maxOrphans {
		o.tries = append(o.tries, tries...)
	}
}

// removeOrphans releases the orphans on n in the background. It is called when n has
// answered a request.
func (b *backend) removeOrphans(n *conn.Node) {
	o := &b.orphans[n.Index]
	o.mu.Lock()
	tries := o.tries
	o.tries = nil
	o.mu.Unlock()
	if len(tries) == 0 {
		return
	}
	b.group.Go(func() {
		result := make(chan error, 1)
		for i, t := range tries {
			if time.Now().After(t.expires) {
				continue
			}
			release := t.lock.releaseRequest(t.try)
			release(n, time.Now().Add(b.group.LongTimeout()), func(_ bool, err error) { result <- err })
			if <-result != nil { // endRelease has added t again
				o.add(tries[i+1:]...)
				return
			}
		}
	})
}
