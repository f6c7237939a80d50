package zkbackend

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/pathname"
)

// A mark is a persistent node. Its name contains the time when it expires, by the clock of
// the client that has created it, since ZooKeeper deletes nodes by itself only if an operator
// has enabled that.

var _ driver.Marker = (*lock)(nil)

// Mark creates the mark in a transaction that also checks that the lock's node exists. Then it
// deletes some expired marks in the same directory. With all of them, it could take too long.
func (l *lock) Mark(ctx context.Context, keep time.Duration) error {
	dir := l.session.backend.layout.marks(l.request.Name)
	mark := markName(l.request.Name, time.Now().Add(keep))
	l.session.mu.Lock()
	lock := l.held
	l.session.mu.Unlock()
	return l.session.do(ctx, func(c *connection) error {
		if err := c.mark(lock, dir+"/"+mark, []byte(l.request.Metadata)); err != nil {
			return err
		}
		marks, _ := c.children(dir) // if this fails, the next Mark deletes them
		deleted := 0
		for _, m := range marks {
			if _, expires, ok := parseMark(m); ok && time.Now().After(expires) && deleted < 10 {
				_ = c.delete(dir + "/" + m)
				deleted++
			}
		}
		return nil
	})
}

// Marked lists the directory, since there may be several marks of a name. The server knows all
// marks of earlier owners: the session has seen that they no longer have the lock.
func (l *lock) Marked(ctx context.Context) (done bool, err error) {
	err = l.session.do(ctx, func(c *connection) error {
		marks, err := c.children(l.session.backend.layout.marks(l.request.Name))
		for _, m := range marks {
			name, expires, ok := parseMark(m)
			done = done || ok && name == l.request.Name && time.Now().Before(expires)
		}
		return err
	})
	return done, err
}

// markName returns the name of the node. An escaped name contains no dot.
func markName(name string, expires time.Time) string {
	return pathname.Escape(name) + "." + strconv.FormatInt(expires.UnixMilli(), 10)
}

// parseMark parses the name of a node. ok is false if it is not a mark. Such nodes belong to other
// programs and are ignored.
func parseMark(node string) (name string, expires time.Time, ok bool) {
	escaped, ms, _ := strings.Cut(node, ".")
	name, ok = pathname.Name(escaped)
	n, err := strconv.ParseUint(ms, 10, 63)
	return name, time.UnixMilli(int64(n)), ok && err == nil
}

// mark creates the node path if the node lock exists. Otherwise it returns ErrNotHeld.
func (c *connection) mark(lock, path string, metadata []byte) error {
	create := &zk.CreateRequest{Path: path, Data: metadata, Acl: c.session.backend.opts.ACL}
	ops := append([]any{&zk.CheckVersionRequest{Path: lock, Version: -1}}, replayable(path, create)...)
	for {
		c.begin()
		results, err := c.zk.Multi(ops...)
		switch {
		case len(results) == len(ops) && results[0].Error == nil && errors.Is(results[1].Error, zk.ErrNodeExists):
			err = nil // an earlier request has created it
		case err == nil && (len(results) != len(ops) || results[len(ops)-1].String != path):
			err = errInvalidReply
		}
		if err = c.finish(path, err); !errors.Is(err, zk.ErrNoNode) {
			return err
		}
		// Either the lock's node or the directory does not exist.
		if _, _, err = c.get(lock); errors.Is(err, zk.ErrNoNode) {
			return driver.ErrNotHeld
		}
		if err == nil {
			err = c.create(path[:strings.LastIndexByte(path, '/')], nil, zk.FlagContainer)
		}
		if err != nil && !errors.Is(err, zk.ErrNodeExists) {
			return err
		}
	}
}
