package conn

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

// The members have paused for longer than the timeout of a request.
func TestRouteThatAnswersAgainIsKept(t *testing.T) {
	px := testbed.Etcd(t, 1).Servers()[0].Proxy(t)
	c := open(t, px.Addr())
	c.MinTimeout = time.Minute
	awaitReady(t, c)
	r, sent := c.transport.route.Load(), time.Now()
	px.Cut()
	c.suspect(r, sent)
	time.Sleep(probePause) // a search that does not wait would connect now
	px.Heal()
	awaitSearch(t, r)
	if n := px.Stats().Conns; n != 1 || r.ctx.Err() != nil {
		t.Errorf("%d connections, and the route has the error %v; want the first to be kept", n, r.ctx.Err())
	}
	if r.fail(sent) != noRemedy {
		t.Error("another request that has failed in the same pause causes another search")
	}
}

// Searches in a row would replace a route that works, and so fail the requests of other callers.
func TestHangUpWithinTheUsualLatencyStartsNoSearch(t *testing.T) {
	tier.Slow(t)
	px := testbed.Etcd(t, 1).Servers()[0].Proxy(t)
	c := open(t, px.Addr())
	c.MinTimeout = 2 * time.Second
	awaitReady(t, c)
	px.Cut()
	for _, latency := range []time.Duration{c.MinTimeout, 0} {
		c.latency.Store(int64(latency))
		ctx, cancel := context.WithTimeout(t.Context(), c.MinTimeout*11/20)
		_, err := c.Term(ctx)
		cancel()
		if searching := isSearching(c.transport.route.Load()); err == nil || searching != (latency == 0) {
			t.Errorf("at a latency of %v: got %v, and searching is %t", latency, err, searching)
		}
	}
}

// A member may answer reads and nothing else. But a change of the route fails all requests, so an overloaded
// cluster must not cause one after the other.
func TestRelapses(t *testing.T) {
	for name, tc := range map[string]struct {
		age, gap time.Duration
		checks   int
		login    bool
		keep     bool
	}{
		"in a row":  {age: minStay, checks: maxRelapses},
		"too few":   {age: minStay, checks: maxRelapses - 1, keep: true},
		"far apart": {age: minStay, checks: maxRelapses, gap: 2 * relapseTime, keep: true},
		"login":     {age: minStay, checks: maxRelapses, login: true, keep: true},
		"new route": {checks: maxRelapses, keep: true},
	} {
		r, keep := &route{began: time.Now().Add(-tc.age)}, true
		r.loggingIn.Store(tc.login)
		for range tc.checks {
			r.pass()
			for range 10 { // requests that fail together count once
				keep = r.fail(r.checked.Add(tc.gap)) != leaveRoute
			}
		}
		if keep != tc.keep {
			t.Errorf("%s: kept: %t", name, keep)
		}
	}
}

// The member that has failed may still be the first to answer a read.
func TestSearchPrefersAnotherMember(t *testing.T) {
	c := offline(t)
	c.cli.SetEndpoints("127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3")
	first := map[string]bool{}
	for range 100 {
		order := c.candidates(&route{endpoint: "127.0.0.1:2"})
		if first[order[0]] = true; len(order) != 3 || order[2] != "127.0.0.1:2" {
			t.Fatalf("order %v, want the failed member last", order)
		}
	}
	if len(first) != 2 {
		t.Errorf("all searches begin with %v", first)
	}
}

func TestSearchesInARowSlowDown(t *testing.T) {
	c := online(t)
	awaitReady(t, c)
	c.MinTimeout, c.streakTime = 20*time.Millisecond, time.Hour
	for n := range maxStreak + 2 {
		r, began := c.transport.route.Load(), time.Now()
		replaced(t, c, r)
		if took, least := time.Since(began), c.MinTimeout<<min(n, maxStreak); took < least {
			t.Errorf("search %d has taken %v, want at least %v", n, took, least)
		}
		awaitSearch(t, r)
	}
	if n := c.streak.Load(); n != maxStreak+2 {
		t.Errorf("a streak of %d, want %d", n, maxStreak+2)
	}
	c.streakTime = time.Millisecond
	replaced(t, c, c.transport.route.Load())
	expect.Within(soon, time.Millisecond)(t, "the streak ends", func() bool { return c.streak.Load() == 0 })
}

// awaitReady connects c. A request would not do: its answer can come before gRPC reports the state Ready, and its timeout
// would start a search.
func awaitReady(t *testing.T, c *Conn) {
	t.Helper()
	cc := c.transport.route.Load().cc
	cc.Connect()
	expect.Within(soon, time.Millisecond)(t, "the connection is ready", func() bool { return cc.GetState() == connectivity.Ready })
}

func awaitSearch(t *testing.T, r *route) {
	t.Helper()
	expect.Within(soon, time.Millisecond)(t, "the search ends", func() bool { return !isSearching(r) })
}

// isSearching offers r a search that does nothing. It gets an older one if that is still running.
func isSearching(r *route) bool {
	offered := time.Now()
	search := r.searches.Trigger(func() {})
	if search.Began.Before(offered) {
		return true
	}
	<-search.Done()
	return false
}

// replaced returns the route that a search finds.
func replaced(t *testing.T, c *Conn, r *route) *route {
	t.Helper()
	c.search(r, leaveRoute)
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

// A search may begin its last detour long after the first.
func TestLateDetourSendsNothing(t *testing.T) {
	for name, end := range map[string]func(*Conn){
		"Conn":   func(c *Conn) { c.Close() },
		"client": func(c *Conn) { c.cli.Close() },
		"route":  func(c *Conn) { c.transport.route.Load().end() },
	} {
		c := offline(t, grpc.WithChainUnaryInterceptor(func(context.Context, string, any, any, *grpc.ClientConn, grpc.UnaryInvoker, ...grpc.CallOption) error {
			t.Errorf("a request was sent after the end of the %s", name)
			return errNotConnected
		}))
		c.cli.SetEndpoints("127.0.0.1:1", "127.0.0.1:2") // the gap gives a detour the time to send
		end(c)
		c.tryEndpoints(c.open, c.transport.route.Load(), time.Second)
	}
}

// gRPC lets requests use a connection before it reports it as ready. The interceptor stands for an answer in between.
func TestDetourWaitsUntilItIsReady(t *testing.T) {
	var answers atomic.Int32
	trial, cancel := context.WithCancel(bounded(t))
	defer cancel()
	c := offline(t, grpc.WithChainUnaryInterceptor(func(_ context.Context, _ string, _, reply any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption) error {
		reply.(*pb.RangeResponse).Header = &pb.ResponseHeader{Revision: 1}
		if answers.Add(1) == 2 { // the first was not enough
			cancel()
		}
		return nil
	}))
	r := c.transport.route.Load()
	cc, err := dialEndpoint(c.cli, "127.0.0.1:1")
	if err != nil {
		t.Fatal(err)
	}
	c.detour(trial, r, "127.0.0.1:1", cc)
	if answers.Load() == 0 {
		t.Fatal("no request was sent")
	}
	if r.ctx.Err() != nil {
		t.Error("the route was replaced by one that counts as broken")
	}
}

// A program's discovery of members may find none while a search is running.
func TestDetourWithoutEndpoints(t *testing.T) {
	cli := offline(t).cli
	endpoint := cli.Endpoints()[0]
	cli.SetEndpoints()
	if cc, err := dialEndpoint(cli, endpoint); err == nil {
		cc.Close()
	}
}

// A client has chosen the credentials of all connections by its first endpoint, when it was made. Later endpoints
// may have another scheme: those from Sync always have one.
func TestDetourKeepsTLS(t *testing.T) {
	for _, config := range []*tls.Config{nil, {}} {
		for _, first := range []string{"127.0.0.1:1", "http://127.0.0.1:1", "https://127.0.0.1:1"} {
			for _, later := range []string{"127.0.0.1:2", "http://127.0.0.1:2", "https://127.0.0.1:2", "http://127.0.0.1:2/"} {
				cli, greetings := greeter(t, first, later, config)
				cli.ActiveConnection().Connect()
				want := <-greetings
				cli.Close()

				cli, greetings = greeter(t, first, later, config)
				cc, err := dialEndpoint(cli, later)
				if err != nil {
					t.Errorf("%s after %s: %v", later, first, err)
					continue
				}
				cc.Connect()
				if got := <-greetings; got != want {
					t.Errorf("%s after %s, Config.TLS %t: %+v, want %+v", later, first, config != nil, got, want)
				}
				cc.Close()
			}
		}
	}
	for first, later := range map[string]string{"unixs:none": "unix:none", "https://127.0.0.1:1": "unix:none", "unixs:other": "127.0.0.1:2"} {
		cli, _ := greeter(t, first, later, nil)
		if cc, err := dialEndpoint(cli, later); err == nil {
			cc.Close()
			t.Errorf("the connection to %s may lack the TLS of %s", later, first)
		}
	}
}

// A greeting is how a connection begins.
type greeting struct {
	addr string
	tls  bool
}

// greeter returns a client whose endpoint has changed from first to later, and the greeting of its first connection.
func greeter(t *testing.T, first, later string, config *tls.Config) (*clientv3.Client, <-chan greeting) {
	t.Helper()
	greetings := make(chan greeting, 1)
	var once sync.Once
	dial := grpc.WithContextDialer(func(_ context.Context, addr string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			const tlsHandshake = 22
			var b [1]byte
			_, _ = server.Read(b[:])
			once.Do(func() { greetings <- greeting{addr, b[0] == tlsHandshake} })
		}()
		return client, nil
	})
	cli, err := clientv3.New(clientv3.Config{Endpoints: []string{first}, TLS: config, DialOptions: []grpc.DialOption{dial}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cli.Close() })
	cli.SetEndpoints(later)
	return cli, greetings
}
