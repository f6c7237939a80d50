package zkbackend

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/internal/lib/batch"
)

// A connection connects a session to one server. Its methods send requests, and return when
// the reply has arrived or the connection has ended.
type connection struct {
	session   *session
	zk        *zk.Conn // used only for this connection
	wire      *wire
	shared    *batch.Batcher[change, *outcome]
	missedDir atomic.Pointer[time.Time] // when a lock last had no directory; see createAlone
	pollers   atomic.Int64              // running calls of pollListed
	server    uint32
	addr      address
	sent      time.Time     // when the connect request was sent
	down      chan struct{} // closed when the connection has ended
	proof     proof         // guarded by session.mu

	mu         sync.Mutex
	unanswered int         // number of requests without a reply
	timeout    *time.Timer // closes the connection; runs while unanswered > 0
}

// create creates a node and its missing parents. It does not fall back to persistent directories: servers
// without container nodes are not supported.
func (c *connection) create(path string, data []byte, flags int32) (err error) {
	b := c.session.backend
	for {
		err = c.createNode(path, data, flags)
		dir := path[:strings.LastIndexByte(path, '/')]
		if !errors.Is(err, zk.ErrNoNode) || dir == "" {
			return err
		}
		kind, note := int32(zk.FlagPersistent), []byte(nil)
		switch {
		case dir == b.layout.locks(), dir == b.layout.done(): // their removal could hide the next directories
		case strings.HasPrefix(dir, b.layout.root+"/"):
			kind = zk.FlagContainer // the server removes it some time after its last child
		case b.scoped:
			note = []byte(madeForScope)
		}
		if err := c.create(dir, note, kind); err != nil && !errors.Is(err, zk.ErrNodeExists) {
			return err
		}
	}
}

func (c *connection) createNode(path string, data []byte, flags int32) error {
	acl, err := c.aclFor(path)
	if err != nil {
		return err
	}
	c.begin()
	if flags == zk.FlagContainer {
		_, err = c.zk.CreateContainer(path, data, flags, acl)
	} else {
		_, err = c.zk.Create(path, data, flags, acl)
	}
	return c.finish(path, err)
}

// enqueue creates a contender's node in the directory dir. The server appends a number to
// prefix.
//
// The same transaction writes to the directory, which stays empty. The only purpose is the
// directory's stat in the reply. Its Mzxid is the ID of the transaction, and so the czxid of
// the new node. Its NumChildren counts the directory's nodes right after the transaction. If
// it is 1, the new node is the only one. For the server, this write costs much less than the recipe's
// second request, which lists the directory.
func (c *connection) enqueue(dir, prefix string, metadata []byte) (path string, stat *zk.Stat, err error) {
	create := &zk.CreateRequest{Path: dir + "/" + prefix, Data: metadata, Acl: c.session.backend.opts.ACL, Flags: zk.FlagEphemeralSequential}
	write := &zk.SetDataRequest{Path: dir, Version: -1}
	ops := []any{create, write}
	for {
		send := c.share
		if last := c.missedDir.Load(); last != nil && time.Since(*last) < createAlone {
			send = c.transact
		}
		results, err := send(dir, ops...)
		if err == nil {
			return results[len(ops)-2].String, results[len(ops)-1].Stat, nil
		}
		if !errors.Is(err, zk.ErrNoNode) {
			return "", nil, err
		}
		c.missedDir.Store(new(time.Now()))
		if err := c.create(dir, nil, zk.FlagContainer); err != nil && !errors.Is(err, zk.ErrNodeExists) {
			return "", nil, err
		}
		ops = append(replayable(create.Path+firstNumber, create), write)
	}
}

// replace is like enqueue, but creates a node with exactly this name, and deletes the node old.
func (c *connection) replace(dir, old, name string, metadata []byte) (path string, stat *zk.Stat, err error) {
	results, err := c.transact(dir,
		&zk.DeleteRequest{Path: dir + "/" + old, Version: -1},
		&zk.CreateRequest{Path: dir + "/" + name, Data: metadata, Acl: c.session.backend.opts.ACL, Flags: zk.FlagEphemeral},
		&zk.SetDataRequest{Path: dir, Version: -1},
	)
	if err != nil {
		return "", nil, err
	}
	return results[1].String, results[2].Stat, nil
}

// dequeue deletes a contender's node from the directory dir.
func (c *connection) dequeue(dir, path string) error {
	_, err := c.share(dir, &zk.DeleteRequest{Path: path, Version: -1})
	return err
}

// transact sends a transaction that changes queues. Its errors name the directory dir.
func (c *connection) transact(dir string, ops ...any) ([]zk.MultiResponse, error) {
	if op, ok := ops[0].(*zk.DeleteRequest); ok && len(ops) == 1 { // a plain request is cheaper
		return make([]zk.MultiResponse, 1), c.delete(op.Path)
	}
	c.begin()
	results, err := c.zk.Multi(ops...)
	if err == nil && !slices.EqualFunc(results, ops, confirms) {
		err = errInvalidReply
	}
	return results, c.finish(dir, err)
}

// confirms reports whether r is the result of op, which creates a contender's node, writes to its
// directory after that, or deletes a node.
func confirms(r zk.MultiResponse, op any) bool {
	switch op := op.(type) {
	case *zk.CreateRequest:
		if !strings.HasPrefix(r.String, op.Path) {
			return false
		}
		_, ok := parseNode(r.String[strings.LastIndexByte(op.Path, '/')+1:])
		return ok
	case *zk.SetDataRequest:
		return r.Stat != nil && r.Stat.NumChildren > 0
	}
	return r == zk.MultiResponse{}
}

func (c *connection) delete(path string) error {
	c.begin()
	return c.finish(path, c.zk.Delete(path, -1))
}

// deleteUnused deletes a lock's directory unless enqueue has written to it.
func (c *connection) deleteUnused(dir string) error {
	c.begin()
	return c.finish(dir, c.zk.Delete(dir, 0))
}

func (c *connection) set(path string) error {
	c.begin()
	_, err := c.zk.Set(path, nil, -1)
	return c.finish(path, err)
}

// writeHeartbeat writes to the session's heartbeat node, and returns the send time.
func (c *connection) writeHeartbeat() (sent time.Time, err error) {
	path := c.session.backend.layout.heartbeat(c.session.id)
	sent = time.Now()
	if err = c.set(path); errors.Is(err, zk.ErrNoNode) {
		sent = time.Now()
		err = c.create(path, nil, zk.FlagEphemeral)
	}
	return sent, err
}

func (c *connection) get(path string) ([]byte, *zk.Stat, error) {
	c.begin()
	data, stat, err := c.zk.Get(path)
	return data, stat, c.finish(path, err)
}

// list returns the contenders' nodes in a lock's directory, or none if there is no directory.
func (c *connection) list(dir string) ([]node, error) {
	children, err := c.children(dir)
	return parseNodes(children), err
}

// children returns the names of the nodes in a directory, or none if there is no directory.
func (c *connection) children(dir string) ([]string, error) {
	c.begin()
	children, _, err := c.zk.Children(dir)
	if err = c.finish(dir, err); errors.Is(err, zk.ErrNoNode) {
		err = nil
	}
	return children, err
}

// watch reads the stat of a contender's node and sets a watch on the node. When the node
// is deleted, the watch calls session.nodeDeleted. If the node no longer exists, watch
// calls it at once. It is wire.Write that adds the watch to the request.
func (c *connection) watch(path string) (*zk.Stat, error) {
	c.begin()
	_, stat, err := c.zk.Children(path)
	err = c.finish(path, err)
	if errors.Is(err, zk.ErrNoNode) {
		c.session.nodeDeleted(path)
	}
	return stat, err
}

// watchAll calls watch for several nodes.
func (c *connection) watchAll(paths ...string) error {
	return forNodes(len(paths), func(i int) error {
		_, err := c.watch(paths[i])
		return err
	})
}

// watchOwn watches nodes of the session. The session must not be renewed while one of them
// may be gone unnoticed. So an error closes the connection, and session.setUp tries again.
func (c *connection) watchOwn(paths []string) {
	err := forNodes(len(paths), func(i int) error {
		_, err := c.watch(paths[i])
		if errors.Is(err, zk.ErrNoAuth) { // the node exists, and another connection would not help
			c.session.mu.Lock()
			defer c.session.mu.Unlock()
			c.session.watchLater(paths[i])
			return nil
		}
		return err
	})
	if err != nil {
		c.kill()
	}
}

// forNodes sends a request for each of n nodes, up to 64 at the same time. It is no error if
// a node no longer exists.
func forNodes(n int, request func(i int) error) error {
	const parallel = 64
	var wg sync.WaitGroup
	errs := make([]error, n)
	for first := range min(parallel, n) {
		wg.Go(func() {
			for i := first; i < n; i += parallel {
				if err := request(i); !errors.Is(err, zk.ErrNoNode) {
					errs[i] = err
				}
			}
		})
	}
	wg.Wait()
	return cmp.Or(errs...)
}

// authenticate sends the credentials. The server needs them on every connection.
func (c *connection) authenticate() error {
	for _, a := range c.session.backend.opts.Auth {
		c.begin()
		if err := c.finish("credentials of scheme "+a.Scheme, c.zk.AddAuth(a.Scheme, a.Credentials)); err != nil {
			return err
		}
	}
	return nil
}

// errUnused means that no client has set up the root. A visitor must not, since the root would get its ACL.
var errUnused = permanent("no client has used this root")

// checkVersion returns an error if the root has a different layout version. If the root has
// no version yet, checkVersion sets it.
func (c *connection) checkVersion() error {
	path := c.session.backend.layout.version()
	for {
		data, _, err := c.get(path)
		if errors.Is(err, zk.ErrNoNode) {
			if c.session.backend.visitor {
				return errUnused
			}
			if err = c.create(path, []byte(layoutVersion), zk.FlagPersistent); err == nil || errors.Is(err, zk.ErrNodeExists) {
				continue
			}
		}
		if err == nil && string(data) != layoutVersion {
			err = permanent("%s contains layout version %q, but this version of distlock requires %q", path, shorten(string(data)), layoutVersion)
		}
		return err
	}
}

// begin must be called before each request, and finish after it.
func (c *connection) begin() { c.count(1) }

// finish adds an explanation to the error of a request for path. If the server has not
// replied, finish closes the connection, and the error matches errDisconnected.
func (c *connection) finish(path string, err error) error {
	c.count(-1)
	if err = classify(err, path); errors.Is(err, errDisconnected) {
		c.kill()
		return c.explain(err)
	}
	return err
}

// explain adds the server to the error of a lost connection, and the reason if it is known.
func (c *connection) explain(err error) error {
	if c.wire.invalid.Load() {
		err = fmt.Errorf("%w: %w", errDisconnected, errInvalidReply)
	}
	return fmt.Errorf("zookeeper: %s: %w", c.addr, err)
}

// count updates the number of unanswered requests. Each reply restarts the timeout, so
// that a busy server, which replies slowly to many requests, does not lose the
// connection. So does each part of a long reply, for which n is 0.
func (c *connection) count(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unanswered += n
	switch {
	case c.unanswered == 0:
		c.timeout.Stop()
	case c.unanswered == 1 || n <= 0:
		c.timeout.Reset(c.session.backend.requestTimeout(c.session.ttl))
	}
}

// kill closes the connection. Unanswered requests return an error.
func (c *connection) kill() { c.wire.Close() }

func (c *connection) isDown() bool {
	select {
	case <-c.down:
		return true
	default:
		return false
	}
}
