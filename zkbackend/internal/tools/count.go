package tools

import (
	"path"

	"example.com/distlock/internal/lib/admin"
	"example.com/distlock/zkbackend/internal/conn"
)

// Count counts a node and all nodes under it, except the tree of the marks. locks has the directories of the locks.
func Count(c *conn.Conn, node, marks, locks string) (admin.Count, error) {
	if node == marks {
		return admin.Count{}, nil
	}
	_, stat, err := c.Get(node)
	if err != nil {
		return admin.Count{}, err
	}
	total := admin.Count{Keys: 1}
	if stat.NumChildren == 0 {
		if path.Dir(node) == locks && stat.Cversion > 0 { // by default, a container that never had a child stays
			total.EmptyDirs = 1
		}
		return total, nil
	}
	children, err := c.Children(node)
	if err != nil {
		return admin.Count{}, err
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
