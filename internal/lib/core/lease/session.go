package lease

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/core/cleanup"
	"example.com/distlock/internal/lib/core/clock"
	"example.com/distlock/internal/lib/core/task"
)

// A Pool has the sessions of a Client. It opens them on demand, and ends them when they are lost or idle.
type Pool struct {
	k        *Keeper
	d        driver.SessionDriver
	cleanups *cleanup.Set
	limit    int // members of a session; 0 means no limit

	mu       sync.Mutex                   // also guards the Sessions and openings
	sessions map[time.Duration][]*Session // by requested TTL, oldest first
	opening  map[time.Duration]*opening
}

// NewPool returns a Pool without sessions.
func NewPool(k *Keeper, d driver.SessionDriver, cleanups *cleanup.Set) *Pool {
	return &Pool{
		k: k, d: d, cleanups: cleanups, limit: d.Capabilities().LocksPerSession,
		sessions: map[time.Duration][]*Session{}, opening: map[time.Duration]*opening{},
	}
}

// A Session is a Lease that many locks share. It passes the Lease's news on to its members.
type Session struct {
	Lease   *Lease
	Server  driver.Session
	Cleanup *cleanup.Session

	p         *Pool
	requested time.Duration
	members   map[Listener]struct{}
	timer     clock.Timer
	idleUntil time.Time // the session ends then, if it has no members
}

// An opening is a running request for a new session. Several callers can wait for it.
type opening struct {
	request *task.Request
	waiters int
	done    chan struct{}
	err     error // valid once done is closed
}

// Join makes m a member of a session for ttl, and opens one if necessary.
func (p *Pool) Join(ctx context.Context, ttl time.Duration, m Listener) (*Session, error) {
	for {
		s, o := p.join(ttl, m)
		if s != nil {
			return s, nil
		}
		if err := p.await(ctx, ttl, o); err != nil {
			return nil, err
		}
	}
}

// join adds m to the newest session with room, so that older ones become idle. Without such a
// session, it returns the opening to wait for.
func (p *Pool) join(ttl time.Duration, m Listener) (*Session, *opening) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range slices.Backward(p.sessions[ttl]) {
		if p.usable(s) {
			s.members[m] = struct{}{}
			return s, nil
		}
	}
	o := p.opening[ttl]
	if o == nil {
		o = &opening{request: p.k.tasks.Request(context.Background(), time.Now().Add(task.MaxCall)), done: make(chan struct{})}
		p.opening[ttl] = o
		p.k.tasks.Go(func() { p.open(ttl, o) })
	}
	o.waiters++
	return nil, o
}

func (p *Pool) usable(s *Session) bool {
	return (p.limit <= 0 || len(s.members) < p.limit) && s.Lease.Check() == nil
}

// await waits for o. The last waiter that gives up cancels it.
func (p *Pool) await(ctx context.Context, ttl time.Duration, o *opening) error {
	select {
	case <-o.done:
		return o.err
	case <-ctx.Done():
	}
	p.mu.Lock()
	o.waiters--
	last := o.waiters == 0
	if last && p.opening[ttl] == o {
		delete(p.opening, ttl) // the next caller makes a request of its own
	}
	p.mu.Unlock()
	if last {
		o.request.Cancel()
		select {
		case <-o.done:
			if o.err != nil {
				return o.err
			}
		case <-time.After(task.Grace):
		}
	}
	return ctx.Err()
}

// open opens a session. If the reply comes too late for o, the session is kept for the next caller.
func (p *Pool) open(ttl time.Duration, o *opening) {
	defer o.request.Cancel()
	_, o.err = p.k.tasks.Call(o.request, func(ctx context.Context) error {
		server, expiry, err := p.d.OpenSession(ctx, ttl)
		if err != nil {
			return err
		}
		return p.add(server, expiry, ttl)
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.opening[ttl] == o {
		delete(p.opening, ttl)
	}
	close(o.done)
}

// add keeps a new session, or ends it if it is unusable or not needed.
func (p *Pool) add(server driver.Session, e driver.Expiry, ttl time.Duration) (err error) {
	s := &Session{Server: server, Cleanup: p.cleanups.Session(server), p: p, requested: ttl, members: map[Listener]struct{}{}}
	s.Lease = &Lease{k: p.k, listener: s}
	p.mu.Lock()
	defer p.mu.Unlock()
	s.Lease.start(e)
	switch {
	case !p.k.margin.Fits(e.TTL):
		err = &driver.PermanentError{Err: shortTTLError{e.TTL, p.k.margin.For(e.TTL)}}
	case s.Lease.Check() != nil: // or the Client is closing, and then nobody sees the error
		err = ErrTooLate
	case p.limit > 0 || !slices.ContainsFunc(p.sessions[ttl], p.usable):
		p.sessions[ttl] = append(p.sessions[ttl], s)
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
	return fmt.Sprintf("distlock: the server granted a TTL of %v, which is less than three times the safety margin of %v", e.granted, e.margin)
}

// GrantedTTL lets distlock run try again with a TTL that the server allows.
func (e shortTTLError) GrantedTTL() time.Duration { return e.granted }

// Leave ends the membership of m.
func (s *Session) Leave(m Listener) {
	s.p.mu.Lock()
	defer s.p.mu.Unlock()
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
	s.p.mu.Lock()
	defer s.p.mu.Unlock()
	if len(s.members) == 0 && clock.Passed(s.idleUntil) {
		s.Lease.Lose(Expired, nil)
	}
}

// Renewed implements Listener.
func (s *Session) Renewed(err error) {
	s.p.mu.Lock()
	members := slices.Collect(maps.Keys(s.members))
	s.p.mu.Unlock()
	for _, m := range members {
		m.Renewed(err)
	}
}

// Lost implements Listener. The members lose their locks first. Then the server is asked to end the
// session: it could otherwise keep locks that nobody holds.
func (s *Session) Lost(loss *Loss) {
	p := s.p
	p.mu.Lock()
	p.sessions[s.requested] = slices.DeleteFunc(p.sessions[s.requested], func(other *Session) bool { return other == s })
	if len(p.sessions[s.requested]) == 0 {
		delete(p.sessions, s.requested)
	}
	p.k.clock.Stop(&s.timer)
	members := s.members
	s.members = nil
	p.mu.Unlock()
	for m := range members {
		m.Lost(loss)
	}
	s.Cleanup.End(s.Lease.TTL())
}
