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
	dirs       dirGuess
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

// createContender sends a transaction that ends with create and touchDir. If the directory is missing, the
// transaction begins by creating it. So no directory is ever left unused, which ZooKeeper would not remove.
// Otherwise it begins by creating the twin of owner, whose path createContender returns.
func (t *tree) createContender(c *conn.Conn, owner string, create, touchDir conn.Op) ([]zk.MultiResponse, string, error) {
	dir := touchDir.Path
	missing, err := t.dirs.isMissing(c, dir)
	if err != nil {
		return nil, "", err
	}
	for guessed := true; ; guessed = false {
		var ops []conn.Op
		var twin string
		if missing {
			createDir := conn.Create(dir, nil, t.acl, zk.FlagContainer)
			ops = slices.Concat([]conn.Op{createDir}, replayable(create.Path+firstNumber, create), []conn.Op{touchDir})
		} else {
			twin = dir + "/" + twinName(owner)
			ops = append(replayable(twin, conn.Create(twin, nil, t.acl, zk.FlagEphemeral)), create, touchDir)
		}
		results, err := c.Batch(dir, ops...)
		switch {
		case err == nil:
			t.dirs.record(missing)
			return results, twin, nil
		case missing && errors.Is(err, zk.ErrNoNode):
			if err := t.ensureDir(c, t.locks()); err != nil {
				return nil, "", err
			}
		case missing && errors.Is(err, zk.ErrNodeExists), missing && guessed && errors.Is(err, zk.ErrNoAuth):
			missing = false
		case errors.Is(err, zk.ErrNoNode):
			missing = true
		default:
			return nil, "", err
		}
	}
}

// A dirGuess predicts whether a lock needs a new directory: it does if the last one did. A wrong guess
// fails a whole batch. So while locks of both kinds arrive, each reads its directory first.
type dirGuess struct {
	lastMissing atomic.Bool
	changed     atomic.Pointer[time.Time] // when lastMissing last did
}

// mixedFor is how long a dirGuess reads directories after lastMissing has changed.
const mixedFor = 200 * time.Millisecond

func (g *dirGuess) isMissing(c *conn.Conn, dir string) (bool, error) {
	if changed := g.changed.Load(); changed == nil || time.Since(*changed) > mixedFor {
		return g.lastMissing.Load(), nil
	}
	_, _, err := c.Get(dir)
	if errors.Is(err, conn.ErrDisconnected) {
		return false, err
	}
	return errors.Is(err, zk.ErrNoNode), nil
}

func (g *dirGuess) record(missing bool) {
	if g.lastMissing.Swap(missing) != missing {
		g.changed.Store(new(time.Now()))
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
