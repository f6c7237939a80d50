package lease

import (
	"container/list"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/cleanup"
	"example.com/distlock/internal/core/clock"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/optional"
)

// A Pool has the sessions of a Client. It opens them on demand, and ends them when they are lost or idle.
type Pool struct {
	k        *Keeper
	d        driver.SessionDriver
	cleanups *cleanup.Set
	limit    int // members of a session; 0 means no limit

	mu       sync.Mutex
	sessions map[time.Duration]*list.List  // of *Session, by requested TTL, newest first
	opening  map[time.Duration]*task.Setup // until it has succeeded
}

// NewPool returns a Pool without sessions.
func NewPool(k *Keeper, d driver.SessionDriver, cleanups *cleanup.Set) *Pool {
	return &Pool{
		k: k, d: d, cleanups: cleanups, limit: d.Capabilities().LocksPerSession,
		sessions: map[time.Duration]*list.List{}, opening: map[time.Duration]*task.Setup{},
	}
}

// A Session is a Lease that many locks share. It passes the Lease's news on to its members.
type Session struct {
	Lease   *Lease
	Server  driver.Session
	Cleanup *cleanup.Session

	p         *Pool
	requested time.Duration
	place     *list.Element // guarded by the Pool's mutex; nil if the Pool has not kept the session

	mu        sync.Mutex            // not the Pool's, for which a loss must not wait
	members   map[Listener]struct{} // nil after the loss
	timer     clock.Timer
	idleUntil time.Time // the session ends then, if it has no members
}

// Join makes m a member of a session with room for r, and opens one if necessary. A session that comes too late for
// this caller is kept for the next.
func (p *Pool) Join(wait *task.Request, r driver.Request, limit int, m Listener) (*Session, error) {
	ttl := r.TTL
	for {
		s, opening := p.join(ttl, func(s *Session) bool { return s.admit(r, limit, m) })
		if s != nil {
			return s, nil
		}
		if err := opening.Do(wait, func(ctx context.Context) error { return p.open(ctx, ttl, opening) }); err != nil {
			return nil, err
		}
	}
}

// join returns the newest session that admits the caller, so that older ones become idle. Without such a
// session, it returns the opening to wait for.
func (p *Pool) join(ttl time.Duration, admit func(*Session) bool) (*Session, *task.Setup) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s := p.newest(ttl, admit); s != nil {
		return s, nil
	}
	if p.opening[ttl] == nil {
		p.opening[ttl] = p.k.tasks.NewSetup()
	}
	return nil, p.opening[ttl]
}

// newest returns the newest session for ttl that is ok, or nil.
func (p *Pool) newest(ttl time.Duration, ok func(*Session) bool) *Session {
	if sessions := p.sessions[ttl]; sessions != nil {
		for e := sessions.Front(); e != nil; e = e.Next() {
			if s := e.Value.(*Session); ok(s) {
				return s
			}
		}
	}
	return nil
}

// admit makes m a member, unless s is full or lost.
func (s *Session) admit(r driver.Request, limit int, m Listener) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.p.limit > 0 && len(s.members) >= s.p.limit || !s.alive() {
		return false
	}
	if b, ok := s.Server.(optional.BoundedSession); ok && !b.Reserve(r, limit) {
		return false
	}
	s.members[m] = struct{}{}
	return true
}

func (s *Session) alive() bool { return s.Lease.Check() == nil }

// open opens a session, unless opening has just succeeded for other callers.
func (p *Pool) open(ctx context.Context, ttl time.Duration, opening *task.Setup) error {
	p.mu.Lock()
	needed := p.opening[ttl] == opening
	p.mu.Unlock()
	if !needed {
		return nil
	}
	server, expiry, err := p.d.OpenSession(ctx, ttl)
	if err != nil {
		return err
	}
	if err := p.add(server, expiry, ttl); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.opening[ttl] == opening {
		delete(p.opening, ttl)
	}
	return nil
}

// add keeps a new session, or ends it if it is unusable or not needed.
func (p *Pool) add(server driver.Session, e driver.Expiry, ttl time.Duration) (err error) {
	s := &Session{Server: server, Cleanup: p.cleanups.Session(server), p: p, requested: ttl, members: map[Listener]struct{}{}}
	s.Lease = &Lease{k: p.k, listener: s}
	p.mu.Lock()
	defer p.mu.Unlock()
	s.Lease.start(e)
	_, bounded := server.(optional.BoundedSession)
	switch {
	case !p.k.margin.Fits(e.TTL):
		err = &driver.PermanentError{Err: shortTTLError{e.TTL, p.k.margin.For(e.TTL)}}
	case !s.alive(): // or the Client is closing, and then nobody sees the error
		err = ErrTooLate
	case p.limit > 0 || bounded || p.newest(ttl, (*Session).alive) == nil:
		if p.sessions[ttl] == nil {
			p.sessions[ttl] = list.New()
		}
		s.place = p.sessions[ttl].PushFront(s)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.idle()
		return nil
	}
	s.Lease.Stop()
	s.Cleanup.End(e.TTL)
	return err
}

// A shortTTLError says that the server has granted too short a TTL for the safety margin.
type shortTTLError struct{ granted, margin time.Duration }

func (e shortTTLError) Error() string {
	return fmt.Sprintf("distlock: the server granted a TTL of %v, which is less than three times the safety margin of %v; "+
		"lower the margin, or raise the TTL, and on ZooKeeper the servers' maxSessionTimeout", e.granted, e.margin)
}

// GrantedTTL lets distlock run try again with a TTL that the server allows.
func (e shortTTLError) GrantedTTL() time.Duration { return e.granted }

// Leave ends the membership of m.
func (s *Session) Leave(m Listener) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.members, m)
	if len(s.members) == 0 && s.members != nil {
		s.idle()
	}
}

// idle ends s after one TTL, unless it gets a member.
func (s *Session) idle() {
	s.idleUntil = time.Now().Add(s.Lease.TTL())
	s.p.k.clock.Set(&s.timer, s, s.idleUntil)
}

// Wake implements clock.Sleeper.
func (s *Session) Wake() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.members) == 0 && clock.Passed(s.idleUntil) {
		s.Lease.Lose(Expired, nil)
	}
}

// Renewed implements Listener.
func (s *Session) Renewed(err error) {
	s.p.k.clock.Urgent.CatchUp() // losses go before an event for each member
	s.mu.Lock()
	members := slices.Collect(maps.Keys(s.members))
	s.mu.Unlock()
	for _, m := range members {
		m.Renewed(err)
	}
}

// Lost implements Listener.
func (s *Session) Lost(loss *Loss) {
	s.mu.Lock()
	members := s.members
	s.members = nil
	s.mu.Unlock()
	for m := range members {
		m.Lost(loss)
	}
	s.p.k.clock.Soon(s.end)
}

// end asks the server to end a lost session, which could otherwise keep locks that nobody holds. It runs
// after the bookkeeping of the members, so package cleanup knows which of them need time to stop.
func (s *Session) end() {
	s.p.remove(s)
	s.mu.Lock()
	s.p.k.clock.Stop(&s.timer)
	s.mu.Unlock()
	s.Lease.Stop()
	s.Cleanup.End(s.Lease.TTL())
}

func (p *Pool) remove(s *Session) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.place == nil {
		return
	}
	sessions := p.sessions[s.requested]
	if sessions.Remove(s.place); sessions.Len() == 0 {
		delete(p.sessions, s.requested)
	}
}
