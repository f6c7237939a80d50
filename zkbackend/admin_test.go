package zkbackend

import (
	"slices"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/conformance"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/tier"
)

// urlAndNodes returns a URL with a new chroot that is prepared as an operator would, and a function
// that lists its nodes. It leaves out empty containers, which the server removes at any time.
func urlAndNodes(t *testing.T) (url string, nodes func() []string) {
	c, chroot := operator(t, single(t)), testRoot(t)
	if _, err := c.Create(chroot, nil, zk.FlagPersistent, zk.WorldACL(zk.PermAll)); err != nil {
		t.Fatal(err)
	}
	var tree func(node string, depth int) []string
	tree = func(node string, depth int) (all []string) {
		children, stat, err := c.Children(node)
		if err == nil && (depth <= 2 || stat.DataLength > 0 || stat.EphemeralOwner != 0) {
			all = append(all, node)
		}
		for _, child := range children {
			all = append(all, tree(node+"/"+child, depth+1)...)
		}
		return all
	}
	return "zookeeper://" + single(t) + chroot, func() []string { return tree(chroot, 0) }
}

func TestWipe(t *testing.T) {
	t.Parallel()
	url, nodes := urlAndNodes(t)
	backendtest.Wipes(t, url, nodes)
}

func TestWipeRemovesOnlyItsOwnParents(t *testing.T) {
	t.Parallel()
	url, nodes := urlAndNodes(t)
	before := nodes()
	url += "/apps/billing"
	backendtest.FillScope(t, url, "a", time.Hour)
	backendtest.FillScope(t, url, "b", time.Hour)
	for _, scope := range []string{"a", "b"} {
		if err := backendtest.WipeScope(t, url, scope); err != nil {
			t.Fatal(err)
		}
	}
	if after := nodes(); !slices.Equal(before, after) {
		t.Errorf("nodes %q, want %q", after, before)
	}
}

func TestRunURLLeavesNothing(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	url, keys := urlAndNodes(t)
	backendtest.Harmless(t, url, keys, func() { conformance.RunURL(t, url, "lead") })
}
