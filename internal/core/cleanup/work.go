package cleanup

import "time"

// This file keeps the lock of a function that is still running at Close. Its Cleanup counts as stopping, so its session
// is not ended either, but it has no timer.

func (u *Cleanup) beginWork() {
	u.lock.Session.working++
	u.set.work.Begin()
}

func (u *Cleanup) endWork() {
	if u.lock.Working {
		u.lock.Working = false
		u.lock.Session.working--
		u.set.work.End()
		u.plan(u.stopBy)
	}
}

// WorkEnded says that no function runs under the lock any more. Its other holders keep the rest of their time to stop.
func (u *Cleanup) WorkEnded() {
	u.set.mu.Lock()
	defer u.set.mu.Unlock()
	u.endWork()
}

// AwaitWork waits for the functions that run under locks, but not past the time until. It leaves the locks of those
// that go on to expire, and returns their names. Their sessions are never ended.
func (s *Set) AwaitWork(until time.Time) (left []string) {
	select {
	case <-s.work.Idle():
		return nil
	case <-time.After(time.Until(until)):
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var working []*Cleanup
	for _, cleanups := range s.byName {
		for _, u := range cleanups {
			if u.lock.Working {
				working = append(working, u)
			}
		}
	}
	for _, u := range working {
		u.lock.Working, u.stopping = false, false // but the Session goes on counting it
		s.work.End()
		u.finish(nil)
		left = append(left, u.lock.Name)
	}
	return left
}
