package memserver

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock/driver"
)

// Store is the server: it keeps the locks for which Clients contend. Its methods are safe
// for concurrent use.
type Store struct {
	violation func(string)             // nil unless Strict
	distance  atomic.Pointer[distance] // nil if requests take no time
	cost      time.Duration            // see Speed
	lockers   atomic.Int64             // drivers so far

	mu          sync.Mutex
	busyUntil   time.Time // with the requests that were sent so far
	callbacks   []func()  // to call once mu is unlocked
	queues      map[string]*queue
	sessions    map[*session]struct{}
	subscribers map[string][]*subscriber
	number      uint64 // of the last grant
	partitions  map[string]*partition
	faults      []*Injected
	requests    map[Op]int
	owners      map[string]bool        // all that were ever used; only with Strict
	marks       map[string]driver.Mark // by name, even if they have expired
}

// StoreOption configures a Store.
type StoreOption func(*Store)

// FirstNumber sets the number of the first grant, from which its fencing token is made.
// Default: 1.
func FirstNumber(n uint64) StoreOption { return func(s *Store) { s.number = n - 1 } }

// Strict sets a function that the Store calls whenever distlock breaks a rule of package
// driver, for example by a call after Close.
func Strict(report func(violation string)) StoreOption {
	return func(s *Store) { s.violation = report }
}

// NewStore returns an empty Store.
func NewStore(opts ...StoreOption) *Store {
	s := &Store{
		queues:      map[string]*queue{},
		sessions:    map[*session]struct{}{},
		subscribers: map[string][]*subscriber{},
		partitions:  map[string]*partition{},
		requests:    map[Op]int{},
		owners:      map[string]bool{},
		marks:       map[string]driver.Mark{},
	}
	for _, o := range opts {
		o(s)
	}
	return s
}

var (
	errExpired  = errors.New("memserver: TTL expired without a renewal")
	errEnded    = errors.New("memserver: session ended")
	errRemoved  = errors.New("memserver: lock removed from its holder")
	errReleased = errors.New("memserver: request arrived after the release")
	errClosed   = errors.New("memserver: driver closed")
)

// locked runs f with s.mu held. Then it unlocks s.mu and runs the callbacks that f has
// added: they may send requests, which need s.mu.
func (s *Store) locked(f func()) {
	s.mu.Lock()
	f()
	callbacks := s.callbacks
	s.callbacks = nil
	s.mu.Unlock()
	for _, callback := range callbacks {
		callback()
	}
}

// notify calls the callback of a Client, after the end of the partition if there is one.
func (s *Store) notify(d *memDriver, callback func()) {
	if p := s.partitions[d.opts.Name]; p != nil {
		p.callbacks = append(p.callbacks, callback)
		return
	}
	s.callbacks = append(s.callbacks, callback)
}

// acquire grants l if it may enter. Otherwise l joins the queue if join is true, and is
// refused if not.
func (s *Store) acquire(l *lock, join bool) error {
	switch {
	case l.over:
		return errReleased
	case l.refused: // an earlier request was refused, and its reply was lost
		return &driver.HeldError{}
	case s.alive(l): // an earlier request succeeded, and its reply was lost
		if l.session == nil {
			s.extend(l)
		}
		return nil
	case l.session != nil && l.session.expired():
		s.endSession(l.session, errExpired)
		return driver.ErrNotHeld
	}
	q := s.queue(l.r.Name)
	admitted := q.waiters.Len() == 0 && q.fits(l)
	if !admitted {
		holder := q.holders.first()
		if err := q.checkLimit(l); err != nil {
			return err
		}
		if !join {
			l.refused = true
			return &driver.HeldError{Remaining: holder.remaining(), Metadata: holder.r.Metadata}
		}
	}
	if l.session != nil {
		l.session.locks[l] = struct{}{}
	}
	l.requested = time.Now()
	if admitted {
		s.grant(q, l)
		return nil
	}
	l.state, l.turn = waiting, make(chan struct{})
	l.expires = time.Now().Add(l.r.TTL)
	q.waiters.add(l)
	return nil
}

// queue returns the queue for name, and creates it if there is none.
func (s *Store) queue(name string) *queue {
	if q := s.queues[name]; q != nil {
		for q.holders.Len() > 0 && q.holders.first().expired() { // its timer may not have fired yet
			s.expire(q.holders.first())
		}
		for q.waiters.Len() > 0 && q.waiters.first().expired() { // it would keep sharers out
			s.expire(q.waiters.first())
		}
	}
	q := s.queues[name]
	if q == nil {
		q = &queue{name: name}
		s.queues[name] = q
	}
	return q
}

// find returns the queue for name without what has expired. If the Store has none, the result is empty.
func (s *Store) find(name string) *queue {
	q := cmp.Or(s.queues[name], new(queue))
	s.expireQueue(q)
	return q
}

func (s *Store) grant(q *queue, l *lock) {
	s.number++
	l.number = s.number
	q.holders.add(l)
	if l.state == waiting {
		close(l.turn)
		for _, sub := range s.subscribers[q.name] {
			if sub.d == l.d {
				s.notify(sub.d, sub.notify)
			}
		}
	}
	l.state = held
	if l.session == nil {
		s.extend(l)
	}
}

// extend gives l its full TTL again.
func (s *Store) extend(l *lock) { s.keep(l, l.r.TTL) }

// keep makes l last for at least ttl.
func (s *Store) keep(l *lock, ttl time.Duration) {
	ttl = max(ttl, time.Until(l.expires))
	l.expires = time.Now().Add(ttl)
	switch {
	case l.state != held:
	case l.timer != nil:
		l.timer.Reset(ttl)
	default:
		l.timer = time.AfterFunc(ttl, func() { s.locked(func() { s.alive(l) }) })
	}
}

// remove takes the lock or the place in the queue away from l, and serves the next
// waiter. If l was the holder and why is not nil, its Client is notified of the loss.
func (s *Store) remove(l *lock, why error) {
	was := l.state
	if was == absent {
		return
	}
	l.state = absent
	if l.timer != nil {
		l.timer.Stop()
		l.timer = nil
	}
	if l.session != nil {
		delete(l.session.locks, l)
	}
	q := s.queues[l.r.Name]
	if was == waiting {
		q.waiters.remove(l)
		close(l.turn)
	} else {
		q.holders.remove(l)
		if why != nil && l.r.Lost != nil {
			s.notify(l.d, func() { l.r.Lost(why) })
		}
	}
	s.serve(q)
	if q.holders.Len() == 0 && q.waiters.Len() == 0 {
		delete(s.queues, q.name)
	}
}

// serve gives the lock to the first waiters that may enter. If there is room for another holder, and no
// waiter, it notifies the subscribers.
func (s *Store) serve(q *queue) {
	for q.waiters.Len() > 0 && q.fits(q.waiters.first()) {
		l := q.waiters.first()
		if l.expired() {
			s.expire(l)
			continue
		}
		q.waiters.remove(l)
		s.grant(q, l)
	}
	if q.waiters.Len() == 0 && (q.holders.Len() == 0 || q.holders.Len() < q.holders.first().limit) {
		for _, sub := range s.subscribers[q.name] {
			s.notify(sub.d, sub.notify)
		}
	}
}

// expireAll removes every lock, place in a queue and session that has expired.
func (s *Store) expireAll() {
	for ss := range s.sessions {
		if ss.expired() {
			s.endSession(ss, errExpired)
		}
	}
	for _, q := range s.queues {
		s.expireQueue(q)
	}
}

// expireQueue removes the holders and waiters of q that have expired.
func (s *Store) expireQueue(q *queue) {
	for _, l := range append(q.holders.all(), q.waiters.all()...) {
		if l.expired() {
			s.expire(l)
		}
	}
}

func (s *Store) expire(l *lock) {
	if l.session != nil {
		s.endSession(l.session, errExpired)
	}
	s.remove(l, errExpired) // endSession does nothing if the end of the session is under way
}

func (l *lock) expired() bool {
	if l.session != nil {
		return l.session.expired()
	}
	return !time.Now().Before(l.expires)
}

func (l *lock) remaining() time.Duration {
	if l.session != nil {
		return time.Until(l.session.expires)
	}
	return time.Until(l.expires)
}

// alive reports whether l holds the lock or waits for it.
func (s *Store) alive(l *lock) bool {
	if l.state != absent && l.expired() {
		s.expire(l)
	}
	return l.state != absent
}

func (s *Store) holds(l *lock) bool { return s.alive(l) && l.state == held }

func (ss *session) expired() bool { return ss.over || !time.Now().Before(ss.expires) }

func (s *Store) openSession(d *memDriver, ttl time.Duration) *session {
	ss := &session{d: d, ttl: ttl, locks: map[*lock]struct{}{}, expires: time.Now().Add(ttl)}
	ss.timer = time.AfterFunc(ttl, func() {
		s.locked(func() {
			if ss.expired() {
				s.endSession(ss, errExpired)
			}
		})
	})
	s.sessions[ss] = struct{}{}
	return ss
}

func (s *Store) endSession(ss *session, why error) {
	if ss.over {
		return
	}
	ss.over = true // first, or a waiter of this session could get a lock that the session loses
	ss.timer.Stop()
	delete(s.sessions, ss)
	for l := range ss.locks {
		s.remove(l, why)
	}
}

// Expire takes the lock away from its holders, as if its TTL had expired, and gives it to
// the next waiter. It reports whether there was a holder. If a session carries the lock,
// the session continues.
func (s *Store) Expire(name string) (found bool) {
	s.locked(func() {
		for _, l := range s.find(name).holders.all() {
			s.remove(l, errRemoved)
			found = true
		}
	})
	return found
}

// ExpireAll ends everything that the Clients called locker have at the Store: sessions,
// locks and places in queues.
func (s *Store) ExpireAll(locker string) {
	s.locked(func() {
		s.expireAll()
		for _, q := range s.queues {
			// Remove the waiters first, or they would get the locks that these Clients lose.
			for _, l := range append(q.waiters.all(), q.holders.all()...) {
				if l.d.opts.Name == locker {
					s.remove(l, errEnded)
				}
			}
		}
		for ss := range s.sessions {
			if ss.d.opts.Name == locker {
				s.endSession(ss, errEnded)
			}
		}
	})
}

// LockInfo describes a lock, by its first holder, and its queue.
type LockInfo struct {
	Held      bool
	Owner     string
	Metadata  string
	Number    uint64        // from which the fencing token is made
	Requested time.Time     // when the holder asked for the lock
	Remaining time.Duration // time until the lock expires if it is not renewed
	Waiters   []string      // owners, first in the queue first
}

// Inspect describes a lock and its queue.
func (s *Store) Inspect(name string) (info LockInfo) {
	s.locked(func() {
		q := s.find(name)
		if q.holders.Len() > 0 {
			l := q.holders.first()
			info = LockInfo{
				Held: true, Owner: l.r.Owner, Metadata: l.r.Metadata, Number: l.number,
				Requested: l.requested, Remaining: l.remaining(),
			}
		}
		for _, l := range q.waiters.all() {
			info.Waiters = append(info.Waiters, l.r.Owner)
		}
	})
	return info
}

// Leftovers returns one line for each held lock, waiter and session, in no particular
// order. It returns none when everything has been released. A session remains until its
// Client is closed, or has had no locks for one TTL.
func (s *Store) Leftovers() (left []string) {
	s.locked(func() {
		s.expireAll()
		for _, q := range s.queues {
			for _, l := range q.holders.all() {
				left = append(left, fmt.Sprintf("lock %q held by %s (owner %s)", q.name, l.d.opts.Name, l.r.Owner))
			}
			for _, l := range q.waiters.all() {
				left = append(left, fmt.Sprintf("lock %q waited for by %s (owner %s)", q.name, l.d.opts.Name, l.r.Owner))
			}
		}
		for ss := range s.sessions {
			left = append(left, fmt.Sprintf("session of %s (TTL %v)", ss.d.opts.Name, ss.ttl))
		}
	})
	return left
}

// Subscribed returns for how many names somebody listens for releases.
func (s *Store) Subscribed() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.subscribers)
}

// Requests returns how many requests of the given kinds were sent, including those that
// failed. Without arguments, it counts all requests.
func (s *Store) Requests(ops ...Op) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(ops) == 0 {
		ops = slices.Collect(maps.Keys(s.requests))
	}
	for _, op := range ops {
		n += s.requests[op]
	}
	return n
}

// partition separates the Clients of one name from the Store.
type partition struct {
	healed    chan struct{}
	callbacks []func() // delayed notifications
}

// Partition cuts off the Clients called locker. Their requests, and notifications from
// the Store, wait until heal is called. A request fails if its ctx ends before that. heal
// may be called more than once.
func (s *Store) Partition(locker string) (heal func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.partitions[locker]
	if p == nil {
		p = &partition{healed: make(chan struct{})}
		s.partitions[locker] = p
	}
	return func() {
		s.locked(func() {
			if s.partitions[locker] != p {
				return
			}
			delete(s.partitions, locker)
			close(p.healed)
			s.callbacks = append(s.callbacks, p.callbacks...)
		})
	}
}

// breach reports a broken rule if the Store is Strict. The caller holds s.mu.
func (s *Store) breach(format string, args ...any) {
	if s.violation != nil {
		s.callbacks = append(s.callbacks, func() { s.violation(fmt.Sprintf(format, args...)) })
	}
}
