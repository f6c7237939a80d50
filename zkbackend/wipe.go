package zkbackend

import (
	"context"
	"errors"
	"path"

	"github.com/go-zookeeper/zk"

	tools "example.com/distlock/internal/lib/admin" // the tests have a function called admin
)

var _ tools.Wiper = (*backend)(nil)

// madeForScope is the data of the parents that a driver with a scope creates. It tells them from an
// empty node that an operator has prepared.
const madeForScope = "created for a temporary prefix of distlock"

// Wipe implements admin.Wiper. It also removes the parents that were created for a scope, if they
// are empty.
func (b *backend) Wipe(ctx context.Context) error {
	if !b.scoped {
		return tools.ErrNoScope
	}
	s, _, err := b.openSession(ctx, locklessTTL)
	if err != nil {
		return err
	}
	defer func() { _ = s.End(ctx) }() // if this fails, the session times out
	return s.do(ctx, func(c *connection) error {
		if err := c.deleteTree(b.layout.root); err != nil {
			return err
		}
		return c.deleteParents(b.layout.root)
	})
}

// deleteTree deletes a node and all nodes under it.
func (c *connection) deleteTree(node string) error {
	children, err := c.children(node)
	if err == nil {
		err = forNodes(len(children), func(i int) error { return c.deleteTree(node + "/" + children[i]) })
	}
	if err != nil {
		return err
	}
	return c.delete(node)
}

// deleteParents deletes the parents of node, up to the first that is in use or is not madeForScope.
func (c *connection) deleteParents(node string) error {
	for dir := path.Dir(node); dir != "/"; dir = path.Dir(dir) {
		data, _, err := c.get(dir)
		switch {
		case errors.Is(err, zk.ErrNoAuth), err == nil && string(data) != madeForScope:
			return nil
		case err == nil:
			err = c.delete(dir)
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
