package zkbackend

import (
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/go-zookeeper/zk"
)

// aclFor returns the ACL for a node that is about to be created.
//
// The parents of Root may be shared with other programs, as /apps is for /apps/billing. So with
// the default ACL, everybody may list them and create nodes in them, provided that everybody
// may do so in the node above. Nobody else may delete their children, so Root is safe.
//
// A visitor's nodes are open if Root is. Otherwise the directory of its session could lock out clients
// that have no credentials.
func (c *connection) aclFor(node string) ([]zk.ACL, error) {
	b := c.session.backend
	above, shared := path.Dir(node), int32(zk.PermRead|zk.PermCreate)
	switch {
	case b.shareAbove == "":
		return b.opts.ACL, nil
	case b.visitor:
		above, shared = b.layout.root, shared|zk.PermWrite|zk.PermDelete
	case !strings.HasPrefix(b.shareAbove, node+"/"):
		return b.opts.ACL, nil
	}
	c.begin()
	acl, _, err := c.zk.GetACL(above)
	if err = c.finish(above, err); err != nil && !errors.Is(err, zk.ErrNoAuth) {
		return nil, err
	}
	if slices.ContainsFunc(acl, func(a zk.ACL) bool { return a.Scheme == "world" && a.Perms&shared == shared }) {
		return slices.Concat(b.opts.ACL, zk.WorldACL(shared)), nil
	}
	return b.opts.ACL, nil
}
