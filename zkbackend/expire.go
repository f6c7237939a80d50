package zkbackend

import (
	"context"
	"sync"
	"time"

	"example.com/distlock/driver"
	tools "example.com/distlock/internal/lib/admin" // the tests have a function called admin
)

// An expirer is the driver of a scope. It remembers its sessions, since ending one takes its password.
type expirer struct {
	*backend
	sessions sync.Map // the keys are the open *sessions
}

var _ tools.Expirer = (*expirer)(nil)

// OpenSession implements driver.SessionDriver.
func (e *expirer) OpenSession(ctx context.Context, ttl time.Duration) (driver.Session, driver.Expiry, error) {
	opened, expiry, err := e.backend.OpenSession(ctx, ttl)
	if s, ok := opened.(*session); ok {
		e.sessions.Store(s, nil)
		context.AfterFunc(s.ctx, func() { e.sessions.Delete(s) })
	}
	return opened, expiry, err
}

// Expire implements admin.Expirer. It resumes the session on a second connection, and ends it there.
func (e *expirer) Expire(ctx context.Context, name string) (ended bool, err error) {
	for key := range e.sessions.Range {
		s := key.(*session)
		for s.holds(name) { // the session may take its connection back before the request arrives
			g, err := s.reach(ctx, e.lookUp(ctx, e.headStart(s.ttl)), time.Now(), s.greetAndEnd)
			if err == nil {
				g.tcp.Close()
				return true, nil
			}
			if !s.pause(ctx, time.Now()) {
				return false, err
			}
			ended = true // if the loop ends, only the reply was lost
		}
	}
	return ended, nil
}

// holds reports whether the session is open and has the lock called name.
func (s *session) holds(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.nodes {
		if l.granted && l.request.Name == name {
			return s.ctx.Err() == nil
		}
	}
	return false
}
