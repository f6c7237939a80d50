package tools

import (
	"context"
	"errors"
	"path"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/internal/admin"
	"example.com/distlock/zkbackend/internal/conn"
)

// Count counts a node and all nodes under it, except the tree of the marks. locks has the directories of the locks.
func Count(c *conn.Conn, node, marks, locks string) (admin.Count, error) {
	if node == marks {
		return admin.Count{}, nil
	}
	children, stat, err := c.List(node)
	if err != nil {
		return admin.Count{}, err
	}
	total := admin.Count{Keys: 1}
	if len(children) == 0 && path.Dir(node) == locks && stat.Cversion > 0 { // by default, a container that never had a child stays
		total.EmptyDirs = 1
	}
	counts := make([]admin.Count, len(children))
	err = conn.ForNodes(len(children), func(i int) (err error) {
		counts[i], err = Count(c, node+"/"+children[i], marks, locks)
		return err
	})
	for _, n := range counts {
		total.Keys, total.EmptyDirs = total.Keys+n.Keys, total.EmptyDirs+n.EmptyDirs
	}
	return total, err
}

// MadeForScope is the data of the parents that a driver with a scope creates. It tells them from an
// empty node that an operator has prepared.
const MadeForScope = "created for a temporary prefix of distlock"

// Wipe opens s, and deletes root. It also removes the parents that were created for a scope, if they are empty.
func Wipe(ctx context.Context, s *conn.Session, root string) error {
	if err := s.Open(ctx); err != nil {
		return err
	}
	defer func() { _ = s.End(ctx) }() // if this fails, the session times out
	return s.Do(ctx, func(c *conn.Conn) error {
		if err := deleteTree(c, root); err != nil {
			return err
		}
		return deleteParents(c, root)
	})
}

// deleteTree deletes a node and all nodes under it.
func deleteTree(c *conn.Conn, node string) error {
	children, err := c.Children(node)
	if err == nil {
		err = conn.ForNodes(len(children), func(i int) error { return deleteTree(c, node+"/"+children[i]) })
	}
	if err != nil {
		return err
	}
	return c.Apply(conn.Delete(node))
}

// deleteParents deletes the parents of node, up to the first that is in use or is not MadeForScope.
func deleteParents(c *conn.Conn, node string) error {
	for dir := path.Dir(node); dir != "/"; dir = path.Dir(dir) {
		data, _, err := c.Get(dir)
		switch {
		case errors.Is(err, zk.ErrNoAuth), err == nil && string(data) != MadeForScope:
			return nil
		case err == nil:
			err = c.Apply(conn.Delete(dir))
		}
		if errors.Is(err, zk.ErrNotEmpty) {
			return nil
		}
		if err != nil && !errors.Is(err, zk.ErrNoNode) {
			return err
		}
	}
	return nil
}
