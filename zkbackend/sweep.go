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

	"example.com/distlock/internal/core/task"
	"example.com/distlock/zkbackend/internal/conn"
)

// This file removes the directories of old locks if the servers cannot keep up. By default they look for
// empty ones once a minute, and remove at most 10,000 a minute.
//
// A directory that returns soon after its removal can hide nodes, which can cost their holders the lock; see twin.go. So
// Release leaves it, and a sweep removes it only after it has been empty for a minute.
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
	sweeps  task.Shared[struct{}]
}

// dirCreated starts a sweep in the background if one is due. now is the time on the leader's clock.
func (b *backend) dirCreated(c *conn.Conn, now time.Time) {
	created := b.sweeper.created.Add(1)
	if created%b.sweeper.every != 0 {
		return
	}
	b.sweeper.sweeps.Trigger(func() { b.sweepIfDue(c, now) })
}

func (b *backend) sweepIfDue(c *conn.Conn, now time.Time) {
	idleSince, ok := b.sweeper.takeTurn(c, b.tree.locks(), now)
	if !ok {
		return
	}
	ctx := b.ensemble.Context()
	if err := b.sweep(ctx, idleSince); err != nil && ctx.Err() == nil {
		b.warn(fmt.Errorf("the directories of old locks pile up in %s, and could not be removed: %w", b.tree.locks(), err))
	}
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

const (
	listTime   = 10 * time.Second // for the attempts to list all directories, which are expensive for the server
	pageTime   = 10 * time.Second // for the attempts at one page; an attempt that has begun runs to its end
	sweepPage  = 4096             // directories that a sweep reads before it deletes
	sweepReads = 256              // at the same time; a server takes 1,000 requests of all clients
	sweepTxn   = 64               // deletions in a transaction
)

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
	for page := range slices.Chunk(dirs, sweepPage) {
		pageCtx, cancel := context.WithTimeout(ctx, pageTime)
		err := b.inspect(pageCtx, func(c *conn.Conn) error { return b.tree.removeIdle(c, page, idleSince) })
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}

// removeIdle reads all dirs before it deletes any. A read waits for the session's earlier writes, so mixing
// the two would be several times slower.
func (t *tree) removeIdle(c *conn.Conn, dirs []string, idleSince int64) error {
	deletions := make([][]conn.Op, len(dirs))
	err := conn.InParallel(sweepReads, len(dirs), func(i int) (err error) {
		deletions[i], err = deletionIfIdle(c, t.locks()+"/"+dirs[i], idleSince)
		return err
	})
	if err != nil {
		return err
	}
	txns := slices.Collect(slices.Chunk(slices.Concat(deletions...), sweepTxn))
	return conn.ForNodes(len(txns), func(i int) error { return deleteUnused(c, txns[i]) })
}

// deletionIfIdle returns the deletion of a lock's directory if that has been empty since the transaction idleSince.
// Each contender writes to its directory, so the deletion fails if one comes first.
func deletionIfIdle(c *conn.Conn, dir string, idleSince int64) ([]conn.Op, error) {
	data, stat, err := c.Get(dir)
	switch {
	case errors.Is(err, zk.ErrNoAuth):
		return nil, nil
	case err != nil:
		return nil, err
	case stat.NumChildren > 0 || stat.Pzxid > idleSince:
		return nil, nil
	case stat.Version == 0 || len(data) > 0: // it is not a lock's; a .pin, for one, must stay
		return nil, nil
	}
	return []conn.Op{conn.Delete(dir).IfUnchanged(stat)}, nil
}

// deleteUnused applies the deletions, except those of directories that are gone or in use by now.
func deleteUnused(c *conn.Conn, deletions []conn.Op) error {
	for len(deletions) > 0 {
		_, err := c.Transact(deletions[0].Path, deletions...)
		failed, ok := errors.AsType[*conn.OpError](err)
		if !ok || task.IsPermanent(err) {
			return err
		}
		deletions = slices.Concat(deletions[:failed.Index], deletions[failed.Index+1:])
	}
	return nil
}
