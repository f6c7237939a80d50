package zkbackend

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
)

var _ driver.Inspector = (*backend)(nil)

// Inspect reads the first node of the queue.
func (b *backend) Inspect(ctx context.Context, name string) (info driver.Info, err error) {
	err = b.inspect(ctx, func(c *connection) error {
		_, info, err = c.holder(b.layout.lock(name))
		return err
	})
	return info, err
}

// Remove deletes the holder's node. A path is never used twice, so a late delete request
// does no harm.
func (b *backend) Remove(ctx context.Context, name string, number uint64) error {
	maybeDeleted := false       // an unanswered request may have deleted the node
	result := driver.ErrNotHeld // unless the root is in use
	err := b.inspect(ctx, func(c *connection) error {
		result = nil
		path, info, err := c.holder(b.layout.lock(name))
		if err != nil {
			return err
		}
		if path != "" && info.Number == number {
			err := c.delete(path)
			maybeDeleted = maybeDeleted || errors.Is(err, errDisconnected)
			if !errors.Is(err, zk.ErrNoNode) {
				return err
			}
		}
		if maybeDeleted {
			return nil
		}
		return driver.ErrNotHeld
	})
	return cmp.Or(err, result)
}

// holder returns the path of the node that holds the lock, or "" if the lock is free.
//
// It lists the nodes, and then reads them in the order of the queue. If the first node
// has been deleted in between, the next one holds the lock. If all have been deleted,
// there may be new ones, so holder starts again.
func (c *connection) holder(dir string) (path string, info driver.Info, err error) {
	for {
		nodes, err := c.queue(dir)
		if err != nil || len(nodes) == 0 {
			return "", driver.Info{}, err
		}
		for i, n := range nodes {
			path := dir + "/" + n.name
			data, stat, err := c.get(path)
			if errors.Is(err, zk.ErrNoNode) {
				continue
			}
			if err != nil {
				return "", driver.Info{}, err
			}
			return path, driver.Info{
				Number: uint64(stat.Czxid), Metadata: string(data), Requested: time.UnixMilli(stat.Ctime), Waiters: len(nodes) - i - 1,
			}, nil
		}
	}
}
