package redlockbackend

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/redistest"
)

// plant writes a lock or a mark with this number to some nodes.
func (r *testDriver) plant(key string, number uint64, nodes ...int) {
	r.t.Helper()
	v := redisnode.Value{Owner: "owner.1", Number: number, Since: time.Now(), TTL: ttl}
	for _, i := range nodes {
		if err := r.raw[i].Set(r.t.Context(), key, v.String(), ttl).Err(); err != nil {
			r.t.Fatal(err)
		}
	}
}

func TestListNeedsMajorities(t *testing.T) {
	t.Parallel()
	r, ps := openProxied(t, 3, nil)
	r.plant(r.layout.Lock("all"), 7, 0, 1, 2)
	r.plant(r.layout.Lock("majority"), 7, 1, 2)
	r.plant(r.layout.Lock("orphan"), 7, 0)
	r.plant(r.layout.Lock("no number"), 0, 0, 1, 2)
	r.plant(r.layout.Done("one node"), 7, 2)
	r.plant(r.layout.Done("all"), 7, 0, 1, 2)
	backendtest.WantList(t, r.Locks(""), "all", "majority")
	backendtest.WantList(t, r.Marks(""), "all", "one node")

	ps[0].Refuse()
	ps[0].Reset()
	backendtest.WantList(t, r.Locks(""), "all", "majority")
	backendtest.WantList(t, r.Marks(""), "all", "one node")

	r.deleteKey(1, "majority") // now it depends on the node that is down
	got, err := backendtest.ReadList(t.Context(), r.Locks(""))
	if wantQuorum(t, err, false); len(got) != 1 || !strings.Contains(err.Error(), `"majority"`) {
		t.Errorf("%+v, %v; want one lock, and then an error that names the other", got, err)
	}

	ps[1].Refuse()
	ps[1].Reset()
	_, err = backendtest.ReadList(t.Context(), r.Marks(""))
	wantQuorum(t, err, false)
}

func TestListOutlivesANode(t *testing.T) {
	t.Parallel()
	r, ps := openProxied(t, 3, nil)
	var names []string
	for i := range 600 { // more than one page
		names = append(names, fmt.Sprint(i))
	}
	value := redisnode.Value{Owner: "owner.1", Number: 7, Since: time.Now()}.String()
	for _, c := range r.raw {
		p := c.Pipeline()
		for _, name := range names {
			p.Set(t.Context(), r.layout.Lock(name), value, ttl)
		}
		if _, err := p.Exec(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	next := r.Locks("")
	if page, more, err := next(t.Context()); len(page) > 0 || !more || err != nil {
		t.Fatalf("first page: %v, %v, %v; want only a scan", page, more, err)
	}
	ps[0].Refuse()
	ps[0].Reset()
	backendtest.WantList(t, next, names...)
}

func TestForgetNeedsAllNodes(t *testing.T) {
	t.Parallel()
	r, ps := openProxied(t, 3, nil)
	r.plant(r.layout.Done("job"), 7, 0, 1, 2)
	ps[0].Refuse()
	_, err := r.Forget(t.Context(), "job")
	if q := wantQuorum(t, err, false); q.Quorum != 3 || q.Agreed != 2 {
		t.Errorf("%v, want 2 of the 3 nodes that are needed", err)
	}
	backendtest.WantList(t, r.Marks(""))

	ps[0].Heal()
	ps[0].Delay(10 * time.Millisecond) // other operations would not wait for a node that has just failed
	if found, err := r.Forget(t.Context(), "job"); !found || err != nil {
		t.Errorf("Forget after the node is back: %v, %v", found, err)
	}
	backendtest.WantList(t, r.Marks(""))
}

func TestListWithoutScan(t *testing.T) {
	t.Parallel()
	servers := testbed.RedisNodes(t, 3)
	login := redistest.SetUser(t, testbed.Addrs(servers), rand.Text(), "~*", "&*", "+@all", "-scan")
	r := open(t, servers, testbed.Addrs(servers), nil, login)
	_, err := backendtest.ReadList(t.Context(), r.Locks(""))
	if wantQuorum(t, err, true); !strings.Contains(err.Error(), "+scan") {
		t.Errorf("%v, want the missing rule in the error", err)
	}
}
