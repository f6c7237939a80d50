package conn

import (
	"testing"
	"time"

	"google.golang.org/grpc/connectivity"

	"example.com/distlock/internal/harness/testbed"
)

// A change of the route fails all requests, so an overloaded cluster must not cause one after the other.
func TestSlowRouteIsKept(t *testing.T) {
	for name, tc := range map[string]struct {
		age              time.Duration
		answers, replace bool
	}{
		"new and slow":   {answers: true},
		"new and silent": {replace: true},
		"old and slow":   {age: minStay, answers: true, replace: true},
	} {
		c := online(t)
		r := c.transport.route.Load()
		r.began = time.Now().Add(-tc.age)
		if tc.answers && !c.reachesLeader(bounded(t), r) {
			t.Fatal("no answer")
		}
		if c.search(r, 0); r.searching.Load() != tc.replace {
			t.Errorf("%s: searching: %t", name, !tc.replace)
		}
	}
}

// The member that has failed may still be the first to answer a read.
func TestSearchPrefersAnotherMember(t *testing.T) {
	server := testbed.Etcd(t, 1).Servers()[0]
	far := server.Proxy(t)
	far.Delay(5 * time.Millisecond)
	c := open(t, server.Addr())
	c.cli.SetEndpoints(server.Addr(), far.Addr())
	r := c.transport.route.Load()
	r.endpoint = server.Addr()
	began := time.Now()
	if next := replaced(t, c, r); next.endpoint == r.endpoint && time.Since(began) < firstTimeout {
		t.Error("the other member has had no head start")
	}
}

// replaced returns the route that a search finds.
func replaced(t *testing.T, c *Conn, r *route) *route {
	t.Helper()
	c.search(r, 0)
	select {
	case <-r.ctx.Done():
	case <-bounded(t).Done():
		t.Fatal("the route was not replaced")
	}
	return c.transport.route.Load()
}

func TestClosingEndsDetour(t *testing.T) {
	for name, end := range map[string]func(*Conn) error{"Conn": (*Conn).Close, "client": func(c *Conn) error { return c.cli.Close() }} {
		c := online(t)
		cc := replaced(t, c, c.transport.route.Load()).cc
		_ = end(c)
		for state := cc.GetState(); state != connectivity.Shutdown; state = cc.GetState() {
			if !cc.WaitForStateChange(bounded(t), state) {
				t.Fatalf("the connection has outlasted the %s", name)
			}
		}
	}
}

func TestDetourKeepsTLS(t *testing.T) {
	cli := offline(t).cli
	cli.SetEndpoints("https://127.0.0.1:1", "127.0.0.1:2")
	if cc, err := dialEndpoint(cli, "127.0.0.1:2"); err == nil {
		cc.Close()
		t.Error("the connection has no TLS, although the client uses it for all endpoints")
	}
}
