package zkbackend

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/share"
	"example.com/distlock/zkbackend/internal/conn"
)

var _ driver.Inspector = (*backend)(nil)

// Inspect reads the first node of the queue.
func (b *backend) Inspect(ctx context.Context, name string) (info driver.Info, err error) {
	err = b.inspect(ctx, func(c *conn.Conn) error {
		holders, err := readHolders(c, b.tree.lock(name), 1)
		if len(holders) > 0 {
			info = holders[0].Info
		}
		return err
	})
	return info, err
}

// Holders implements driver.Sharer.
func (b *backend) Holders(ctx context.Context, name string) (infos []driver.Info, err error) {
	err = b.inspect(ctx, func(c *conn.Conn) error {
		holders, err := readHolders(c, b.tree.lock(name), share.Unlimited)
		for _, h := range holders {
			infos = append(infos, h.Info)
		}
		return err
	})
	return infos, err
}

// Remove deletes the holder's node and its twin. A path is never used twice, so a late delete request
// does no harm.
func (b *backend) Remove(ctx context.Context, name string, number uint64) error {
	deleted := false // or an unanswered request may have deleted the node
	err := b.inspect(ctx, func(c *conn.Conn) error {
		holders, err := readHolders(c, b.tree.lock(name), share.Unlimited)
		i := slices.IndexFunc(holders, func(h holder) bool { return h.Number == number })
		if err != nil || i < 0 {
			return err
		}
		err = b.tree.deleteContender(c, b.tree.lock(name), holders[i].node)
		if errors.Is(err, zk.ErrNoNode) {
			deleted = deleted || errors.Is(err, errHalfGone)
			return nil
		}
		deleted = deleted || err == nil || errors.Is(err, conn.ErrDisconnected)
		return err
	})
	if err == nil && !deleted {
		return driver.ErrNotHeld
	}
	return err
}

// A holder is a node that holds a lock.
type holder struct {
	node node
	driver.Info
}

// readHolders returns up to n holders of a lock, the oldest first, or none if the lock is free.
//
// It lists the nodes, and then reads those of the holders. If they have been deleted in between,
// the next ones hold the lock. If all have been deleted, there may be new ones, so it lists them again.
func readHolders(c *conn.Conn, dir string, n int) (holders []holder, err error) {
	var nodes []node
	for len(holders) == 0 {
		if len(nodes) == 0 {
			if nodes, _, err = readQueue(c, c.List, dir); err != nil || len(nodes) == 0 {
				return nil, err
			}
		}
		limits := limitsOf(nodes)
		var all driver.Info
		share.Describe(&all, limits)
		holders = make([]holder, min(n, share.Holders(limits)))
		err = conn.ForNodes(len(holders), func(i int) error {
			h := holder{nodes[i], all}
			data, stat, err := c.Get(dir + "/" + h.node.name)
			if err == nil {
				h.Number, h.Metadata, h.Requested = uint64(stat.Czxid), string(data), time.UnixMilli(stat.Ctime)
				holders[i] = h
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		nodes = nodes[len(holders):]
		holders = slices.DeleteFunc(holders, func(h holder) bool { return h.node.name == "" })
	}
	return holders, nil
}
