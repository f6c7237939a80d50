package zkbackend

import (
	"errors"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/zkbackend/internal/conn"
)

// A tree creates the nodes of a layout when they are first needed, each with the right kind and ACL.
type tree struct {
	layout
	acl        []zk.ACL
	openAbove  string // the Root whose parents are open to other programs, or ""; see aclFor
	visitor    bool   // see errUnused
	parentNote []byte // the data of a new root and its parents; see Wipe

	missedDir atomic.Pointer[time.Time] // when a lock last had no directory
}

func newTree(o Options) *tree {
	t := &tree{layout: layout{o.Root}, acl: o.ACL}
	switch {
	case len(o.ACL) > 0:
	case len(o.Auth) > 0:
		t.acl, t.openAbove = zk.AuthACL(zk.PermAll), o.Root
	default:
		t.acl = zk.WorldACL(zk.PermAll)
	}
	return t
}

// batchPause is how long creations are not batched after a lock has had no directory. If many names
// are new, nearly every batch would fail, and only cost its callers a round trip.
const batchPause = 200 * time.Millisecond

// createContender sends a transaction that ends with create and touchDir. It creates the directory if
// that is missing.
func (t *tree) createContender(c *conn.Conn, create, touchDir conn.Op) ([]zk.MultiResponse, error) {
	dir, ops := touchDir.Path, []conn.Op{create, touchDir}
	for {
		send := c.Batch
		if last := t.missedDir.Load(); last != nil && time.Since(*last) < batchPause {
			send = c.Transact
		}
		if results, err := send(dir, ops...); !errors.Is(err, zk.ErrNoNode) {
			return results, err
		}
		t.missedDir.Store(new(time.Now()))
		if err := t.ensureDir(c, dir); err != nil {
			return nil, err
		}
		ops = append(replayable(create.Path+firstNumber, create), touchDir)
	}
}

// create creates a node and its missing parents.
func (t *tree) create(c *conn.Conn, node string, data []byte, flags int32) error {
	for {
		acl, err := t.aclFor(c, node)
		if err == nil {
			err = c.Apply(conn.Create(node, data, acl, flags))
		}
		if !errors.Is(err, zk.ErrNoNode) || path.Dir(node) == "/" {
			return err
		}
		if err := t.ensureDir(c, path.Dir(node)); err != nil {
			return err
		}
	}
}

// ensureDir creates a directory unless it exists. Servers without container nodes are not supported.
func (t *tree) ensureDir(c *conn.Conn, dir string) error {
	flags, data := int32(zk.FlagPersistent), []byte(nil)
	switch {
	case dir == t.locks(), dir == t.done(): // their removal could hide the next directories
	case strings.HasPrefix(dir, t.root+"/"):
		flags = zk.FlagContainer // the server removes it some time after its last child
	default:
		data = t.parentNote
	}
	if err := t.create(c, dir, data, flags); !errors.Is(err, zk.ErrNodeExists) {
		return err
	}
	return nil
}

// aclFor returns the ACL for a node that is about to be created.
//
// The parents of Root may also serve other programs, as /apps is for /apps/billing. So with
// the default ACL, everybody may list them and create nodes in them, provided that everybody
// may do so in the node above. Nobody else may delete their children, so Root is safe.
//
// A visitor's nodes are open if Root is. Otherwise the directory of its session could lock out clients
// that have no credentials.
func (t *tree) aclFor(c *conn.Conn, node string) ([]zk.ACL, error) {
	above, open := path.Dir(node), int32(zk.PermRead|zk.PermCreate)
	switch {
	case t.openAbove == "":
		return t.acl, nil
	case t.visitor:
		above, open = t.root, open|zk.PermWrite|zk.PermDelete
	case !strings.HasPrefix(t.openAbove, node+"/"):
		return t.acl, nil
	}
	acl, err := c.ACL(above)
	if err != nil && !errors.Is(err, zk.ErrNoAuth) {
		return nil, err
	}
	if slices.ContainsFunc(acl, func(a zk.ACL) bool { return a.Scheme == "world" && a.Perms&open == open }) {
		return slices.Concat(t.acl, zk.WorldACL(open)), nil
	}
	return t.acl, nil
}

// errUnused means that no client has set up the root. A visitor must not, since the root would get its ACL.
var errUnused = conn.Permanent("no client has used this root")

// checkVersion returns an error if the root has a different layout version. If the root has
// no version yet, checkVersion sets it.
func (t *tree) checkVersion(c *conn.Conn) error {
	path := t.version()
	for {
		data, _, err := c.Get(path)
		if errors.Is(err, zk.ErrNoNode) {
			if t.visitor {
				return errUnused
			}
			if err = t.create(c, path, []byte(layoutVersion), zk.FlagPersistent); err == nil || errors.Is(err, zk.ErrNodeExists) {
				continue
			}
		}
		if err == nil && string(data) != layoutVersion {
			err = conn.Permanent("%s contains layout version %q, but this version of distlock requires %q", path, conn.Shorten(string(data)), layoutVersion)
		}
		return err
	}
}
