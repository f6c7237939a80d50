package conn

import (
	"errors"
	"math"
	"slices"

	"github.com/go-zookeeper/zk"
)

// All watches call Handler.NodeDeleted when their node is deleted, or at once if it does not exist.

// Watch watches for the deletion of an ephemeral node. The watch is on the node's children. It can
// have none, so no other change uses the watch up.
func (c *Conn) Watch(path string) (*zk.Stat, error) {
	_, stat, err := c.WatchList(path)
	return stat, err
}

// WatchList is like List. The next change of the list calls Handler.NodeChanged.
func (c *Conn) WatchList(dir string) (names []string, stat *zk.Stat, err error) {
	err = c.watch(read{opGetChildren2, dir}, func() (err error) {
		names, stat, err = c.List(dir)
		return err
	})
	return names, stat, err
}

// WatchData makes the next write to a node call Handler.NodeChanged.
func (c *Conn) WatchData(path string) (stat *zk.Stat, err error) {
	err = c.watch(read{opGetData, path}, func() (err error) {
		_, stat, err = c.Get(path)
		return err
	})
	return stat, err
}

// watch makes checkedConn.Write add a watch to r, and calls send, which sends r.
func (c *Conn) watch(r read, send func() error) error {
	c.checked.addWatching(r, 1)
	defer c.checked.addWatching(r, -1)
	err := send()
	if errors.Is(err, zk.ErrNoNode) {
		c.session.handler.NodeDeleted(r.path)
	}
	return err
}

// WatchAll is like Watch, but takes one round trip for any number of nodes. It is no error if some
// do not exist. Only one call may run at a time.
//
// Package zk has no call for the request setWatches, and ignores its reply. So WatchAll sends an
// ordinary request last, and waits for that.
func (c *Conn) WatchAll(paths []string) error {
	if len(paths) == 0 {
		return nil
	}
	c.begin()
	for rest := paths; len(rest) > 0; {
		var packet []byte
		packet, rest = setWatchesPacket(rest)
		c.checked.unconfirmed.Add(1)
		_, _ = c.tcp.Write(packet) // if this fails, no confirmation arrives
	}
	_, _, _ = c.zk.Get(paths[0])
	var err error
	if c.checked.unconfirmed.Load() != 0 {
		err = zk.ErrConnectionClosed
	}
	return c.finish(paths[0], err)
}

// setWatchesPacket returns a request that watches the children of as many paths as fit, and the other paths.
func setWatchesPacket(paths []string) (packet []byte, rest []string) {
	var list []byte
	n := 0
	for ; n < len(paths) && len(list) < maxBatchBytes; n++ {
		list = append(list, withLength([]byte(paths[n]))...)
	}
	since := int32s(math.MaxInt32, -1) // the highest transaction ID, so that no change fires a watch at once
	const dataWatches, existWatches = 0, 0
	return withLength(slices.Concat(int32s(watchesXid, opSetWatches), since, int32s(dataWatches, existWatches, int32(n)), list)), paths[n:]
}
