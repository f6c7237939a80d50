package etcdbackend

import (
	"crypto/rand"
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
)

// putAll writes keys in this order, with the value of a contender and a lease that outlives the test.
func (r *rig) putAll(keys ...string) {
	r.t.Helper()
	lease, err := r.cli.Grant(bounded(r.t), 3600)
	if err != nil {
		r.t.Fatal(err)
	}
	for keys := range slices.Chunk(keys, 128) {
		var puts []clientv3.Op
		for _, key := range keys {
			puts = append(puts, clientv3.OpPut(key, entryValue(time.Now(), "host=web-7 pid=4711"), clientv3.WithLease(lease.ID)))
		}
		if _, err := r.cli.Txn(bounded(r.t)).Then(puts...).Commit(); err != nil {
			r.t.Fatal(err)
		}
	}
}

// hold writes the keys of n held locks, and returns their names.
func (r *rig) hold(n int, name func(int) string) (names []string) {
	r.t.Helper()
	var keys []string
	for i := range n {
		names = append(names, name(i))
		keys = append(keys, entry(r.dir(names[i]), 0x7587890c5d1a7a02)+"0")
	}
	r.putAll(keys...)
	return names
}

func TestListSkipsForeignKeys(t *testing.T) {
	t.Parallel()
	r := newRigOn(t, testbed.Etcd(t, 1).Addrs(), rand.Text()+"[a]\\?* \x00ü/")
	nested := newRigOn(t, r.cli.Endpoints(), r.prefix+"check-1/")
	for name, r := range map[string]*rig{"job": r, "nested": nested} {
		if err := r.take(name).Mark(bounded(t), time.Hour); err != nil {
			t.Fatal(err)
		}
	}
	r.putAll(r.locks()+"job", r.locks()+"job!", r.locks()+"/x", r.locks()+"a.b/x", r.locks()+"%FF/x", r.marks(), r.marks()+"job/x", r.marks()+"a.b")
	for key, value := range map[string]string{r.dir("no lease") + "x": "", r.done("overdue"): markValue(time.Unix(0, 0), "", time.Hour, 1)} {
		if _, err := r.cli.Put(bounded(t), key, value); err != nil {
			t.Fatal(err)
		}
	}
	backendtest.WantList(t, r.Locks(""), "job")
	backendtest.WantList(t, r.Marks(""), "job")
	if found, err := r.Forget(bounded(t), "overdue"); found || err != nil {
		t.Errorf("Forget of an overdue mark: %v, %v", found, err)
	}
}

// The first page ends in a queue whose holder has the last key. The second queue is longer than a page.
func TestListQueuesAcrossPages(t *testing.T) {
	t.Parallel()
	r := newDriver(t, testbed.Etcd(t, 1).Addrs(), rand.Text())
	names := r.hold(conn.PageSize-2, func(i int) string { return fmt.Sprint("a", i) })
	for name, waiters := range map[string]int{"b": 4, "c": conn.PageSize + 1, "d": 1} {
		r.putAll(r.dir(name) + "z")
		var keys []string
		for i := range waiters {
			keys = append(keys, fmt.Sprint(r.dir(name), i))
		}
		r.putAll(keys...)
	}
	got := backendtest.WantList(t, r.Locks(""), append(names, "b", "c", "d")...)
	for _, name := range []string{"b", "c", "d"} {
		if want, err := r.Inspect(bounded(t), name); got[name].Info != want || err != nil {
			t.Errorf("the list has %+v, but Inspect returns %+v, %v", got[name], want, err)
		}
	}
}

// The user may use only the keys of the prefix.
func TestListSurvivesCompaction(t *testing.T) {
	t.Parallel()
	c, root := withAuth(t)
	r := newDriver(t, c.Addrs(), "x/", as("u"))
	var names, keys []string
	for i := range conn.PageSize + 2 {
		names = append(names, fmt.Sprintf("%04d", i))
		keys = append(keys, r.done(names[i]))
	}
	newDriver(t, c.Addrs(), "x/", as("root")).putAll(keys...)
	next := r.Marks("")
	if page, more, err := next(bounded(t)); len(page) != conn.PageSize || !more || err != nil {
		t.Fatalf("first page: %d marks, %v, %v", len(page), more, err)
	}
	put, err := root.Put(bounded(t), "other", "")
	if err == nil {
		_, err = root.Compact(bounded(t), put.Header.Revision)
	}
	if err != nil {
		t.Fatal(err)
	}
	backendtest.WantList(t, next, names[conn.PageSize:]...)
	backendtest.WantList(t, r.Locks(""))
	if found, err := r.Forget(bounded(t), names[0]); !found || err != nil {
		t.Errorf("Forget: %v, %v", found, err)
	}
}

func TestListRejectsShortPage(t *testing.T) {
	t.Parallel()
	r := newRigOn(t, testbed.Etcd(t, 1).Addrs(), rand.Text(), editReplies(func(r *etcdserverpb.RangeResponse) { r.Kvs = nil }))
	r.take("a")
	_, err := backendtest.ReadList(t.Context(), r.Locks(""))
	wantErr(t, "Locks", err, conn.ErrReply)
}

func TestLateForgetLeavesNewerMark(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.putAll(r.done("job"))
	arrive, arrived := make(chan struct{}), make(chan struct{})
	r.tap.set(func(_ string, req any) fault {
		if txn, ok := req.(*etcdserverpb.TxnRequest); ok && len(txn.Success) > 0 && txn.Success[0].GetRequestDeleteRange() != nil {
			return fault{kind: lateRequest, wait: arrive, done: arrived}
		}
		return fault{}
	})
	if _, err := r.Forget(bounded(t), "job"); err == nil {
		t.Error("Forget has succeeded without a reply")
	}
	r.putAll(r.done("job"))
	close(arrive)
	<-arrived
	backendtest.WantList(t, r.Marks(""), "job")
}

// BenchmarkList also reports how often the server has counted each key.
func BenchmarkList(b *testing.B) {
	for _, names := range []struct {
		kind string
		name func(int) string
	}{
		{"numbered", func(i int) string { return fmt.Sprint("orders/", i) }},
		{"random", func(int) string { return rand.Text() }},
		{"grouped", func(i int) string { return fmt.Sprintf("tenant-%d/invoices/monthly/%d", i/2500, i) }},
	} {
		for _, locks := range []int{10_000, 100_000} {
			b.Run(fmt.Sprintf("%s/locks=%d", names.kind, locks), func(b *testing.B) {
				var counted int64
				count := editReplies(func(r *etcdserverpb.RangeResponse) { counted += r.Count })
				r := newDriver(b, testbed.Etcd(b, 1, testbed.Own(), testbed.Direct()).Addrs(), "distlock/", count)
				r.hold(locks, names.name)
				backendtest.BenchmarkList(b, r.backend, locks)
				b.ReportMetric(float64(counted)/float64(b.N*locks), "counts/lock")
			})
		}
	}
}
