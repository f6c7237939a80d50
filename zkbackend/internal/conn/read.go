package conn

import (
	"cmp"
	"errors"
	"sync"

	"github.com/go-zookeeper/zk"
)

// Get returns the data of a node.
func (c *Conn) Get(path string) ([]byte, *zk.Stat, error) {
	c.begin()
	data, stat, err := c.zk.Get(path)
	if err := c.finish(path, err); err != nil {
		return nil, nil, err
	}
	return data, stat, nil
}

// ACL returns the ACL of a node.
func (c *Conn) ACL(path string) ([]zk.ACL, error) {
	c.begin()
	acl, _, err := c.zk.GetACL(path)
	return acl, c.finish(path, err)
}

// Children returns the names of the nodes in a directory, or none if there is no directory.
func (c *Conn) Children(dir string) ([]string, error) {
	names, _, err := c.List(dir)
	if errors.Is(err, zk.ErrNoNode) {
		err = nil
	}
	return names, err
}

// List returns the names of the nodes in a directory, and its stat.
func (c *Conn) List(dir string) ([]string, *zk.Stat, error) {
	c.begin()
	names, stat, err := c.zk.Children(dir)
	return names, stat, c.finish(dir, err)
}

// ForNodes sends a request for each of n nodes, up to 64 at the same time. It is no error if
// a node no longer exists.
func ForNodes(n int, request func(i int) error) error { return InParallel(64, n, request) }

// InParallel is like ForNodes, with another limit.
func InParallel(parallel, n int, request func(i int) error) error {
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
