package zkbackend

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/share"
)

var _ driver.Inspector = (*backend)(nil)

// Inspect reads the first node of the queue.
func (b *backend) Inspect(ctx context.Context, name string) (info driver.Info, err error) {
	err = b.inspect(ctx, func(c *connection) error {
		_, info, err = c.holder(b.layout.lock(name), 0)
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
		path, info, err := c.holder(b.layout.lock(name), number)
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

// holder returns the path of the oldest node that holds the lock and whose number is at least from, or
// "" if there is none.
//
// It lists the nodes, and then reads them in the order of the queue. If the first node
// has been deleted in between, the next one holds the lock. If all have been deleted,
// there may be new ones, so holder starts again.
func (c *connection) holder(dir string, from uint64) (path string, info driver.Info, err error) {
	for {
		nodes, err := c.queue(dir)
		if err != nil || len(nodes) == 0 {
			return "", driver.Info{}, err
		}
		limits, passed := limitsOf(nodes), 0 // limits has the nodes that exist, as far as is known
		for _, n := range nodes {
			if passed > 0 && passed == share.Holders(limits) {
				return "", driver.Info{}, nil
			}
			path := dir + "/" + n.name
			data, stat, err := c.get(path)
			switch {
			case errors.Is(err, zk.ErrNoNode):
				limits = slices.Delete(limits, passed, passed+1)
			case err != nil:
				return "", driver.Info{}, err
			case uint64(stat.Czxid) < from:
				passed++
			default:
				info = driver.Info{Number: uint64(stat.Czxid), Metadata: string(data), Requested: time.UnixMilli(stat.Ctime)}
				share.Describe(&info, limits)
				return path, info, nil
			}
		}
		if passed > 0 {
			return "", driver.Info{}, nil
		}
	}
}
