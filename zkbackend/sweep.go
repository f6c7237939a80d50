package zkbackend

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/internal/lib/pathname"
	"example.com/distlock/zkbackend/internal/conn"
)

// This file removes the directories of old locks if the servers cannot keep up. By default they look for
// empty ones once a minute, and remove at most 10,000 a minute.
//
// A directory that returns soon after its removal can hide a node; see failover.go. So Release leaves it, and
// a sweep removes it only after it has been empty for a minute.
//
// Clients that create directories take turns. A sweep begins with a write to the parent of all directories,
// which succeeds for one client, at least a minute after the last. A directory is idle if its list has
// not changed since that last write. No client has to remember anything, so any of them may be killed.

// sweepRules say when to sweep. Only tests change them.
type sweepRules struct {
	every   int64         // after so many new directories, a client looks whether a sweep is due
	backlog int32         // no sweep is due unless there are more directories
	idle    time.Duration // between two sweeps
}

var defaultSweepRules = sweepRules{every: 128, backlog: 10_000, idle: time.Minute}

// A sweeper is a backend's part in the sweeps.
type sweeper struct {
	sweepRules
	created atomic.Int64 // directories; a client with few may end before it could finish a sweep
	running atomic.Bool
}

// dirCreated starts a sweep in the background if one is due. now is the time on the leader's clock.
func (b *backend) dirCreated(c *conn.Conn, now time.Time) {
	s := &b.sweeper
	if s.created.Add(1)%s.every != 0 || !s.running.CompareAndSwap(false, true) {
		return
	}
	b.ensemble.Go(func() {
		defer s.running.Store(false)
		idleSince, ok := s.takeTurn(c, b.tree.locks(), now)
		if !ok {
			return
		}
		ctx := b.ensemble.Context()
		if err := b.sweep(ctx, idleSince); err != nil && ctx.Err() == nil {
			b.warn(fmt.Errorf("the directories of old locks pile up in %s, and could not be removed: %w", b.tree.locks(), err))
		}
	})
}

// takeTurn reports whether this client sweeps now, and returns the transaction that began the last sweep. An
// operator who wants to keep all directories forbids the write.
func (r sweepRules) takeTurn(c *conn.Conn, locks string, now time.Time) (last int64, ok bool) {
	_, stat, err := c.Get(locks)
	if err != nil || stat.NumChildren <= r.backlog {
		return 0, false
	}
	if now.Sub(time.UnixMilli(stat.Mtime)).Abs() < r.idle { // Abs, or a former leader's fast clock would stop all sweeps
		return 0, false
	}
	return stat.Mzxid, c.Apply(conn.Touch(locks).IfUnchanged(stat)) == nil
}

// listTime limits the attempts to list all directories, which are expensive for the server.
const listTime = 10 * time.Second

// sweep removes the directories that have been empty since the transaction idleSince. It uses the
// inspector's session, so that the long list delays no heartbeat.
func (b *backend) sweep(ctx context.Context, idleSince int64) error {
	listCtx, cancel := context.WithTimeout(ctx, listTime)
	defer cancel()
	dirs, err := b.readDir(listCtx, b.tree.locks())
	if err != nil {
		return err
	}
	// If this sweep is slow, the next one overlaps it. In different orders, they share the work.
	rand.Shuffle(len(dirs), func(i, j int) { dirs[i], dirs[j] = dirs[j], dirs[i] })
	for page := range slices.Chunk(dirs, pageSize) {
		err := b.inspect(ctx, func(c *conn.Conn) error {
			return conn.ForNodes(len(page), func(i int) error {
				if _, ours := pathname.Name(page[i]); !ours {
					return nil
				}
				return removeIdle(c, b.tree.locks()+"/"+page[i], idleSince)
			})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// removeIdle removes a directory that has been empty since the transaction idleSince. Each contender
// writes to its directory, so the deletion fails if one has come in between.
func removeIdle(c *conn.Conn, dir string, idleSince int64) error {
	data, stat, err := c.Get(dir)
	switch {
	case errors.Is(err, zk.ErrNoAuth):
		return nil
	case err != nil:
		return err
	case stat.NumChildren > 0 || stat.Pzxid > idleSince:
		return nil
	case stat.Version == 0 || len(data) > 0: // it has never been a lock's
		return nil
	}
	_, err = c.Batch(dir, conn.Delete(dir).IfUnchanged(stat))
	if errors.Is(err, zk.ErrBadVersion) || errors.Is(err, zk.ErrNotEmpty) {
		return nil
	}
	return err
}
