package zkbackend

// maxSessionSize limits the total size of the paths of a session's nodes, in bytes. ZooKeeper
// ends a session with one transaction that lists them all. By default, servers cannot read a
// transaction of more than 2 MiB, but the leader writes it nevertheless. Then it loses its
// followers, and cannot start again from its own log. See ZOOKEEPER-4306.
//
// ZooKeeper 3.8 fails in this way with 2.2 MB. Deleting the nodes before Close would not be enough, since
// a session also ends after a crash.
const maxSessionSize = 2_000_000

// reserve adds l's node to the size of the session, unless an earlier call has done so.
func (l *lock) reserve() error {
	if l.size > 0 {
		return nil
	}
	const extra = 4 + 1 + 11 // the length of the path, a slash, and the longest sequence number
	size := len(l.dir) + len(nodePrefix(l.request.Owner)) + extra
	s := l.session
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.size+size > maxSessionSize {
		return permanent("too many locks: their paths would exceed %d bytes; use shorter names or several Clients", maxSessionSize)
	}
	s.size += size
	l.size = size
	return nil
}

// unreserve undoes reserve. It is called when l has no node.
func (l *lock) unreserve() {
	l.session.mu.Lock()
	defer l.session.mu.Unlock()
	l.session.size -= l.size
	l.size = 0
}
