package zkbackend

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
)

// createAll creates persistent nodes, parents first.
func createAll(t testing.TB, c *zk.Conn, paths ...string) {
	t.Helper()
	for paths := range slices.Chunk(paths, 1000) {
		var ops []any
		for _, path := range paths {
			ops = append(ops, &zk.CreateRequest{Path: path, Acl: zk.WorldACL(zk.PermAll)})
		}
		if _, err := c.Multi(ops...); err != nil {
			t.Fatal(err)
		}
	}
}

// hold creates the nodes of n held locks under a new root, and returns their names.
func hold(t testing.TB, c *zk.Conn, l layout, n int) (names []string) {
	t.Helper()
	paths := []string{l.root, l.locks()}
	for i := range n {
		names = append(names, fmt.Sprint("orders/", i))
		paths = append(paths, l.lock(names[i]), l.lock(names[i])+"/"+nodePrefix("owner")+"0000000000")
	}
	createAll(t, c, paths...)
	return names
}

func TestListSkipsForeignNodes(t *testing.T) {
	t.Parallel()
	addr, root := single(t), testRoot(t)+`[a]\*`
	s := newSession(t, root, addr)
	b, l := s.backend, s.tree.layout
	backendtest.WantList(t, b.Locks(""))
	backendtest.WantList(t, b.Marks(""))
	for name, s := range map[string]*session{"job": s, "nested": newSession(t, root+"/check-1", addr)} {
		if err := mustAcquire(t, s, name).Mark(soon(t), time.Hour); err != nil {
			t.Fatal(err)
		}
	}
	later := time.Now().Add(time.Hour)
	createAll(t, operator(t, addr),
		l.lock("empty"), l.lock("curator"), l.lock("curator")+"/lock-0000000000",
		l.locks()+"/a.b", l.locks()+"/a.b/"+nodePrefix("owner")+"0000000000",
		l.done()+"/foreign", l.marks("job")+"/foreign", l.marks("job")+"/"+markName("in the wrong directory", later))
	backendtest.WantList(t, b.Locks(""), "job")
	backendtest.WantList(t, b.Marks(""), "job")
}

func TestSeveralMarksOfAName(t *testing.T) {
	t.Parallel()
	addr := single(t)
	b, c := newSession(t, testRoot(t), addr).backend, operator(t, addr)
	const one, two = "job-88", "job-146" // their marks are in the same directory
	dir, now := b.tree.marks(one), time.UnixMilli(time.Now().UnixMilli())
	mark := func(name string, left time.Duration) string { return dir + "/" + markName(name, now.Add(left)) }
	createAll(t, c, b.tree.done(), dir, mark(one, -time.Hour), mark(one, time.Hour), mark(one, 2*time.Hour), mark(two, -time.Hour))
	if got := backendtest.WantList(t, b.Marks(""), one)[one]; !got.Expires.Equal(now.Add(2 * time.Hour)) {
		t.Errorf("%+v, want the mark that expires last", got)
	}
	for name, want := range map[string]bool{one: true, two: false} {
		if found, err := b.Forget(soon(t), name); found != want || err != nil {
			t.Errorf("Forget(%q): %v, %v; want %v", name, found, err, want)
		}
	}
	backendtest.WantList(t, b.Marks(""))
}

// The list has several pages, and loses its connection in one of them.
func TestListPages(t *testing.T) {
	t.Parallel()
	addr, tp := single(t), new(tap)
	b, c := newTestBackend(t, &Options{Root: testRoot(t), Dial: tp.dial}, addr), operator(t, addr)
	names := hold(t, c, b.tree.layout, pageSize+1)
	next := b.Locks("")
	if _, more, err := next(soon(t)); !more || err != nil {
		t.Fatalf("first page: %v, %v", more, err)
	}
	tp.once(opGetData, func() error { return errors.New("lost by the test") })
	backendtest.WantList(t, next, names...)

	paths := []string{b.tree.done()}
	names = names[:pageSize/4]
	for _, name := range names {
		if dir := b.tree.marks(name); !slices.Contains(paths, dir) {
			paths = append(paths, dir)
		}
		paths = append(paths, b.tree.marks(name)+"/"+markName(name, time.Now().Add(time.Hour)))
	}
	createAll(t, c, paths...)
	backendtest.WantList(t, b.Marks(""), names...)
}

// With 100,000 locks, the reply with their names is larger than the default of jute.maxbuffer.
func BenchmarkList(b *testing.B) {
	for _, locks := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint("locks=", locks), func(b *testing.B) {
			addr := testbed.ZooKeeper(b, 1, testbed.Own(), testbed.Direct()).Addrs()[0]
			d := newTestBackend(b, &Options{Root: "/distlock"}, addr)
			hold(b, operator(b, addr), d.tree.layout, locks)
			backendtest.BenchmarkList(b, d, locks)
		})
	}
}
