package zkbackend

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"example.com/distlock/driver"
	"example.com/distlock/internal/pathname"
	"example.com/distlock/zkbackend/internal/conn"
)

var _ driver.Lister = (*backend)(nil)

// pageSize is how many locks or marks a page reads. A lock takes two requests, so with conn.ForNodes a
// page takes 16 round trips.
const pageSize = 512

// Locks implements driver.Lister. ZooKeeper cannot list a part of a directory, so the first page gets
// the names of all locks. The others read their queues.
func (b *backend) Locks(prefix string) driver.Pager[driver.Entry] {
	var names []string
	listed := false
	return func(ctx context.Context) (page []driver.Entry, more bool, err error) {
		if !listed {
			listed = true
			dirs, err := b.readDir(ctx, b.tree.locks())
			for _, dir := range dirs {
				if name, ok := pathname.Name(dir); ok && strings.HasPrefix(name, prefix) {
					names = append(names, name)
				}
			}
			return nil, len(names) > 0, err
		}
		page, err = readEach(ctx, b, take(&names, pageSize), func(c *conn.Conn, name string) ([]driver.Entry, error) {
			holders, err := readHolders(c, b.tree.lock(name), 1)
			if len(holders) == 0 {
				return nil, err
			}
			return []driver.Entry{{Name: name, Info: holders[0].Info}}, nil
		})
		return page, len(names) > 0, err
	}
}

// Marks implements driver.Lister. The first page finds the directories. Each other page lists some
// of them, or reads the metadata of the marks in them.
func (b *backend) Marks(prefix string) driver.Pager[driver.Mark] {
	var dirs []string
	var marks []markNode
	listed := false
	return func(ctx context.Context) (page []driver.Mark, more bool, err error) {
		switch {
		case !listed:
			listed = true
			dirs, err = b.readDir(ctx, b.tree.done())
			dirs = slices.DeleteFunc(dirs, func(dir string) bool { return strings.Trim(dir, "0123456789") != "" })
		case len(marks) == 0:
			marks, err = readEach(ctx, b, take(&dirs, pageSize/8), func(c *conn.Conn, dir string) ([]markNode, error) {
				return b.liveMarks(c, b.tree.done()+"/"+dir, prefix)
			})
		default:
			page, err = readEach(ctx, b, take(&marks, pageSize), readMark)
		}
		return page, len(dirs) > 0 || len(marks) > 0, err
	}
}

// readMark reads the metadata of a mark, for readEach.
func readMark(c *conn.Conn, m markNode) ([]driver.Mark, error) {
	metadata, _, err := c.Get(m.path)
	if err != nil {
		return nil, err
	}
	return []driver.Mark{{Name: m.name, Metadata: string(metadata), Expires: m.expires}}, nil
}

// Forget deletes all nodes of the name. A later mark has another path, so a late request does no harm.
func (b *backend) Forget(ctx context.Context, name string) (found bool, err error) {
	err = b.inspect(ctx, func(c *conn.Conn) error {
		marks, err := b.tree.markNodes(c, b.tree.marks(name))
		if err != nil {
			return err
		}
		marks = slices.DeleteFunc(marks, func(m markNode) bool { return m.name != name })
		found = found || slices.ContainsFunc(marks, markNode.live) // an unanswered request may have deleted it
		return conn.ForNodes(len(marks), func(i int) error { return c.Apply(conn.Delete(marks[i].path)) })
	})
	return found && err == nil, err
}

// liveMarks returns the mark that expires last, for each marked name that begins with prefix.
func (b *backend) liveMarks(c *conn.Conn, dir, prefix string) ([]markNode, error) {
	marks, err := b.tree.markNodes(c, dir)
	marks = slices.DeleteFunc(marks, func(m markNode) bool { return !m.live() || !strings.HasPrefix(m.name, prefix) })
	slices.SortFunc(marks, func(a, b markNode) int { return cmp.Or(cmp.Compare(a.name, b.name), b.expires.Compare(a.expires)) })
	return slices.CompactFunc(marks, func(a, b markNode) bool { return a.name == b.name }), err
}

// readDir returns the names of the nodes in a directory.
func (b *backend) readDir(ctx context.Context, dir string) (children []string, err error) {
	err = b.inspect(ctx, func(c *conn.Conn) error {
		children, err = c.Children(dir)
		return err
	})
	return children, err
}

// readEach calls read for several items at the same time, and joins the results. It is no error if a
// node no longer exists.
func readEach[In, Out any](ctx context.Context, b *backend, items []In, read func(*conn.Conn, In) ([]Out, error)) ([]Out, error) {
	results := make([][]Out, len(items))
	err := b.inspect(ctx, func(c *conn.Conn) error {
		return conn.ForNodes(len(items), func(i int) (err error) {
			results[i], err = read(c, items[i])
			return err
		})
	})
	return slices.Concat(results...), err
}

// take removes up to n items from the front of queue, and returns them.
func take[T any](queue *[]T, n int) []T {
	items := (*queue)[:min(n, len(*queue))]
	*queue = (*queue)[len(items):]
	return items
}
