package cleanup

import (
	"context"
	"errors"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
)

// A Session is the end of a session at the server, which releases all its locks. A lock with a lease of
// its own gets one that has only the time gone.
type Session struct {
	set    *Set
	server driver.Session
	ttl    time.Duration
	alive  context.Context // ends running releases when the server has confirmed the end
	ended  context.CancelFunc

	cleanups map[*Cleanup]struct{} // those of the Set that are for its locks

	stopping int       // Cleanups whose former holders have time to stop
	working  int       // those of them that are in the state working, or were left in it
	lost     bool      // End was called
	ending   bool      // the server was asked to end the session
	gone     time.Time // from then on, the server has none of the locks; zero if unknown
}

// Session returns the Session for the locks on server.
func (s *Set) Session(server driver.Session) *Session {
	session := &Session{set: s, server: server, cleanups: map[*Cleanup]struct{}{}}
	session.alive, session.ended = context.WithCancel(context.Background())
	return session
}

// End ends the session when its former holders have stopped. Call it after they have all been told.
// It retries for one ttl, and then leaves the session to expire.
func (s *Session) End(ttl time.Duration) {
	s.set.mu.Lock()
	defer s.set.mu.Unlock()
	s.lost, s.ttl = true, ttl
	// Telling many holders takes a while. Their time to stop ends together, since otherwise
	// the first locks would be released one by one just before the session ends.
	var stopping []*Cleanup
	var last time.Time
	for u := range s.cleanups {
		if u.stopping && !u.lock.Working {
			stopping = append(stopping, u)
			if u.at.After(last) {
				last = u.at
			}
		}
	}
	for _, u := range stopping {
		u.plan(last)
	}
	s.endIfUnused()
}

func (s *Session) endIfUnused() {
	if !s.lost || s.stopping > 0 || s.ending {
		return
	}
	s.ending = true
	tasks, ttl := s.set.tasks, s.ttl
	tasks.Go(func() {
		ctx := tasks.Background(context.Background(), max(ttl, s.set.timeout))
		defer ctx.Cancel()
		for i := 0; ctx.Err() == nil && !s.tryEnd(ctx); i++ {
			task.Sleep(ctx, tasks.Backoff(i))
		}
	})
}

// tryEnd asks the server once to end s. It reports whether s has ended.
func (s *Session) tryEnd(ctx *task.Request) bool {
	set := s.set
	ctx = ctx.Until(time.Now().Add(set.patience()))
	defer ctx.Cancel()
	set.mu.Lock()
	s.gone = time.Time{} // the request may extend s
	set.mu.Unlock()
	_, err := set.tasks.Call(ctx, s.server.End)
	set.clock.Urgent.CatchUp() // the holders of other sessions need the CPU more
	ended := err == nil || errors.Is(err, driver.ErrNotHeld)
	set.mu.Lock()
	defer set.mu.Unlock()
	s.gone = time.Now()
	if ended {
		s.ended()
	} else {
		// s can live longer than its TTL: ZooKeeper looks for expired sessions only once per
		// tick, which can be half the TTL.
		s.gone = s.gone.Add(s.ttl * 3 / 2)
	}
	for u := range s.cleanups {
		if ended {
			u.finish(nil)
		} else {
			u.err = err
			u.plan(s.gone)
		}
	}
	return ended
}
