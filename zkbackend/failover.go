package zkbackend

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/internal/lib/core/lease"
	"example.com/distlock/zkbackend/internal/conn"
)

// SetUp implements conn.Handler. The heartbeat makes the server catch up with the
// leader, so that the server knows the effects of all earlier requests. Then SetUp
// watches the nodes of all locks again. If a node was deleted during the outage, its lock
// is reported as lost before the session is renewed. Renewals do not wait for the search for hidden nodes.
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
	paths := slices.Collect(maps.Keys(s.nodes))
	s.mu.Unlock()
	if err := c.WatchAll(paths); err != nil {
		return err
	}
	if len(paths) > 0 {
		s.backend.ensemble.Go(func() { s.pollListed(c, paths) })
	}
	s.wakeWaiters()
	return nil
}

// The rest of this file guards against servers that hide nodes, as ZooKeeper does from 3.8.5 and 3.9.4 on.
//
// A server goes on working while it writes a snapshot. So after loading one, it replays all
// transactions since the snapshot began. If they remove a directory and create it again, the new
// directory is empty. The nodes that the snapshot had in it still exist, so the replay skips their
// creation (see DataTree.createNode in the server's source).
//
// Such a node is hidden: it can be read, watched and deleted, but its directory neither lists nor
// counts it. The directory's counters are those of a node that has come and gone, so a new contender
// cannot tell. A server closes all connections before it loads a snapshot.

var errNodeUnlisted = lease.RemainsError{Err: fmt.Errorf("%w, or a server hides it; see docs/deploying/zookeeper.md#hidden-nodes", errNodeDeleted)}

// replayable returns operations with the effect of create, but whose node no replay can hide. They first
// create and delete path, which must be the path that create will use. In a replay, that deletes the
// snapshot's copy of the node. If create uses another path, they do no harm.
func replayable(path string, create conn.Op) []conn.Op {
	return []conn.Op{conn.Create(path, nil, create.ACL, create.Flags&^zk.FlagSequence), conn.Delete(path), create}
}

// firstNumber is the sequence number of a replayable node in a new directory. Later numbers depend on
// other clients, so they are not known in advance. Nor can a node be made replayable afterwards: its
// deletion would pass the lock on.
const firstNumber = "0000000001"

// The pause of pollListed grows with the lists, so that it reads about 100 names a second at most.
const (
	pollPause        = time.Second
	pollPausePerNode = 10 * time.Millisecond
)

// pollListed checks that the directories list these nodes, which are older than c, until the nodes or c are gone.
//
// Once is not enough. If a server that hides a node becomes the leader, which ends all connections, it
// later removes the seemingly empty directory on all servers. That does not fire the node's watch. A watch
// on the directory would have to be set again for each new contender.
func (s *session) pollListed(c *conn.Conn, paths []string) {
	s.pollers.Add(1)
	defer s.pollers.Add(-1)
	for {
		byDir := s.trackedByDir(paths)
		if len(byDir) == 0 {
			return
		}
		dirs := slices.Collect(maps.Keys(byDir))
		var nodes atomic.Int64
		// An error, even a refusal, is no sign of a hidden node. The next round tries again.
		_ = conn.ForNodes(len(dirs), func(i int) error {
			listed, err := c.Children(dirs[i])
			if err == nil {
				s.loseUnlisted(dirs[i], byDir[dirs[i]], listed)
			}
			if errors.Is(err, zk.ErrNoAuth) { // then the server may also withhold the events of the nodes
				for _, path := range byDir[dirs[i]] {
					_, _ = c.Watch(path) // reports a node that is gone
				}
			}
			nodes.Add(int64(max(len(listed), 1)))
			return err
		})
		nodes.Add(s.pollers.Load() - 1) // each recovered node has a call of its own
		select {
		case <-c.Done():
			return
		case <-time.After(pollPause + time.Duration(nodes.Load())*pollPausePerNode):
		}
	}
}

// trackedByDir returns the paths that still belong to locks of the session, by directory.
func (s *session) trackedByDir(paths []string) map[string][]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	byDir := make(map[string][]string)
	for _, p := range paths {
		if l := s.nodes[p]; l != nil {
			byDir[l.dir] = append(byDir[l.dir], p)
		}
	}
	return byDir
}

// loseUnlisted calls loseNode for the paths whose names are missing from the list of their directory.
func (s *session) loseUnlisted(dir string, paths, listed []string) {
	slices.Sort(listed)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range paths {
		if _, found := slices.BinarySearch(listed, p[len(dir)+1:]); !found {
			s.loseNode(p, errNodeUnlisted)
		}
	}
}

// seenNodes is what a waiter knows of the nodes ahead of its own.
type seenNodes struct {
	ahead    []node     // the oldest first
	listedBy *conn.Conn // its server hides none of them; nil if unknown
}

// maxRemembered limits the size of seenNodes. Hidden nodes are the oldest of their directory. If there
// are more than this, a waiter can pass the rest.
const maxRemembered = 128

// addHidden returns the nodes that c lists ahead of the waiter, plus the remembered ones that are not listed
// but still exist. It remembers the result. It sends requests only on a new connection, and while a node is hidden.
func (seen *seenNodes) addHidden(c *conn.Conn, dir string, listed []node) ([]node, error) {
	var hidden []node
	if seen.listedBy != c {
		exists := make([]bool, len(seen.ahead))
		err := conn.ForNodes(len(seen.ahead), func(i int) (err error) {
			if placeOf(seen.ahead[i], listed) < 0 {
				_, _, err = c.Get(dir + "/" + seen.ahead[i].name)
				exists[i] = !errors.Is(err, zk.ErrNoNode)
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		for i, n := range seen.ahead {
			if exists[i] {
				hidden = append(hidden, n)
			}
		}
	}
	ahead := listed
	if seen.listedBy = c; len(hidden) > 0 {
		seen.listedBy, ahead = nil, slices.Concat(hidden, listed)
		slices.SortFunc(ahead, byNumber) // a directory that is so young has not exhausted its counter
	}
	seen.ahead = slices.Clone(ahead[:min(len(ahead), maxRemembered)])
	return ahead, nil
}
