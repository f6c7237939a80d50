package zkbackend

import (
	"maps"
	"slices"

	"example.com/distlock/zkbackend/internal/conn"
)

// SetUp implements conn.Handler. The heartbeat makes the server catch up with the
// leader, so that the server knows the effects of all earlier requests. Then SetUp
// watches the nodes of all locks again. If a node was deleted during the outage, its lock
// is reported as lost before the session is renewed.
func (s *session) SetUp(c *conn.Conn) error {
	if err := s.tree.checkVersion(c); err != nil {
		return err
	}
	if _, err := s.heartbeat(c); err != nil {
		return err
	}
	if err := s.deleteOrphans(c); err != nil {
		return err
	}
	s.mu.Lock()
	// Waiters find their places again first, or a node that only this server has lost would let the next one in.
	for path := range s.waiters {
		s.wakeWaitersOf(path)
	}
	paths := slices.Collect(maps.Keys(s.nodes))
	s.mu.Unlock()
	return c.WatchAll(paths)
}
