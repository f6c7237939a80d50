package memserver

import (
	"context"

	"example.com/distlock/internal/admin"
)

var _ admin.Counter = (*memDriver)(nil)

// Count implements admin.Counter.
func (d *memDriver) Count(context.Context) (admin.Count, error) {
	return admin.Count{Keys: d.s.Count()}, nil
}

// Count returns how many queues, holders, waiters and sessions the Store has.
func (s *Store) Count() (n int) {
	s.locked(func() {
		s.expireAll()
		n = len(s.queues) + len(s.sessions)
		for _, q := range s.queues {
			n += q.holders.Len() + q.waiters.Len()
		}
	})
	return n
}
