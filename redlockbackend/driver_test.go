package redlockbackend

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/redlockbackend/internal/conn"
)

func TestNewRefuses(t *testing.T) {
	a := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
	b := redis.NewClient(&redis.Options{Addr: "127.0.0.1:2"})
	ring := redis.NewRing(&redis.RingOptions{})
	cluster := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{"127.0.0.1:1"}})
	other := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", DB: 1})
	sentinel := redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "a", SentinelAddrs: []string{"127.0.0.1:1"}})
	t.Cleanup(func() {
		for _, c := range []redis.UniversalClient{a, b, ring, cluster, other, sentinel} {
			_ = c.Close()
		}
	})
	type list = []redis.UniversalClient
	for what, c := range map[string]struct {
		clients list
		o       *Options
		ok      bool
	}{
		"no clients":      {nil, nil, false},
		"nil client":      {list{a, nil}, nil, false},
		"nil pointer":     {list{a, (*redis.Client)(nil)}, nil, false},
		"same twice":      {list{a, b, a}, nil, false},
		"same address":    {list{a, b, other}, nil, false},
		"Sentinel":        {list{a, sentinel}, nil, false},
		"in a wrapper":    {list{a, struct{ *redis.Client }{sentinel}}, nil, false},
		"ring":            {list{a, ring}, nil, false},
		"cluster":         {list{a, cluster}, nil, false},
		"braces":          {list{a}, &Options{Prefix: "a{b}"}, false},
		"negative":        {list{a}, &Options{NodeTimeout: -1}, false},
		"too short":       {list{a}, &Options{NodeTimeout: time.Microsecond}, false},
		"one":             {list{a}, nil, true},
		"two":             {list{a, b}, nil, true},
		"options are set": {list{a, b}, &Options{Prefix: "x", NodeTimeout: time.Second}, true},
	} {
		l, err := New(c.clients, c.o)
		if c.ok != (err == nil) || !c.ok && !errors.Is(err, distlock.ErrInvalid) {
			t.Errorf("%s: New: %v", what, err)
		}
		if l != nil {
			_ = l.Close()
		}
	}
}

func TestInvalidTTLNeedsNoServer(t *testing.T) {
	var connected atomic.Bool
	clients := make([]redis.UniversalClient, 3)
	for i := range clients {
		c := redis.NewClient(&redis.Options{Addr: fmt.Sprintf("127.0.0.1:%d", i+1), Dialer: func(context.Context, string, string) (net.Conn, error) {
			connected.Store(true)
			return nil, errors.New("no server")
		}})
		defer c.Close()
		clients[i] = c
	}
	l, err := New(clients, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if _, err := l.TryLock(t.Context(), "n", distlock.WithTTL(time.Millisecond)); !errors.Is(err, distlock.ErrInvalid) {
		t.Errorf("a TTL below the minimum: %v", err)
	}
	if _, err := New(clients, nil, distlock.WithTTL(time.Millisecond)); !errors.Is(err, distlock.ErrInvalid) {
		t.Errorf("New with a TTL below the minimum: %v", err)
	}
	if connected.Load() {
		t.Error("a client has connected to a server")
	}
	var e *distlock.Error
	if _, err := l.TryLock(t.Context(), "n"); !errors.As(err, &e) || e.Backend != "redlock" {
		t.Errorf("the error names backend %q: %v", e.Backend, err)
	}
}

func TestCheck(t *testing.T) {
	t.Run("two clients for one server", func(t *testing.T) {
		s := testbed.RedisNodes(t, 2)
		twice := []string{s[0].Addr(), s[1].Addr(), s[0].Proxy(t).Addr()}
		r := open(t, s, twice, nil)
		err := r.check()
		if !task.IsPermanent(err) {
			t.Fatalf("one server behind two clients: %v", err)
		}
		t.Log(err)
		req := request(testbed.Name(t))
		r.occupy(1, req.Name)
		if _, err := r.NewLock(req).Acquire(t.Context()); err == nil {
			t.Error("one server has voted twice")
		}
	})
	t.Run("wrong credentials on a minority, then a majority", func(t *testing.T) {
		s := testbed.RedisNodes(t, 3)
		bad := 0
		tweak := func(o *redis.Options) {
			if o.Addr == s[0].Addr() || bad == 2 && o.Addr == s[1].Addr() {
				o.Username, o.Password = "nobody", "wrong"
			}
		}
		r := open(t, s, testbed.Addrs(s), nil, tweak)
		if err := r.check(); err != nil {
			t.Errorf("one node with wrong credentials: %v", err)
		}
		g := r.mustAcquire(request(testbed.Name(t)))
		if err := g.Renew(t.Context()); err != nil {
			t.Error(err)
		}
		r.mustRelease(g)
		bad = 2
		r = open(t, s, testbed.Addrs(s), nil, tweak)
		err := r.check()
		wantQuorum(t, err, true)
		t.Log(err)
	})
	t.Run("prefix of redisbackend", func(t *testing.T) {
		r := openNodes(t, 1)
		if err := r.raw[0].Set(t.Context(), r.layout.Version(), "redis 1", 0).Err(); err != nil {
			t.Fatal(err)
		}
		if err := r.check(); !task.IsPermanent(err) {
			t.Error(err)
		}
	})
}

// If a permission is missing on a minority of the nodes, locks work. If it is missing on a
// majority, Check names the command and the necessary ACL rules, and leaves no keys behind.
func TestCheckMissingPermission(t *testing.T) {
	s := testbed.RedisNodes(t, 3)
	addrs := testbed.Addrs(s)
	for _, command := range []string{"get", "set", "del", "pttl", "pexpire", "time", "publish"} {
		for missing := 1; missing <= 2; missing++ { // number of nodes without the permission
			login := redistest.SetUser(t, addrs[:missing], "lacking", "~*", "&*", "+@all", "-exists", "-"+command)
			redistest.SetUser(t, addrs[missing:], "lacking", "~*", "&*", "+@all", "-exists")
			r := open(t, s, addrs, nil, login)
			err := r.check()
			if missing == 1 {
				if err != nil {
					t.Errorf("without %s on one of three: %v", command, err)
					continue
				}
				r.mustRelease(r.mustAcquire(request("n")))
				continue
			}
			wantQuorum(t, err, true)
			for _, text := range []string{"[" + strings.ToUpper(command) + ": ", "~" + r.opt.Prefix + ":* "} {
				if !strings.Contains(err.Error(), text) {
					t.Errorf("without %s on two of three: %v; want %q", command, err, text)
				}
			}
			for i := range missing {
				if left := r.raw[i].Keys(t.Context(), "*"+r.opt.Prefix+"*").Val(); len(left) != 0 {
					t.Errorf("keys %q are left", left)
				}
			}
		}
	}
}

// A QuorumError is permanent only if a majority is impossible because of permanent errors.
func TestPermanentQuorumError(t *testing.T) {
	d := &backend{group: &conn.Group{Nodes: make([]*conn.Node, 5)}, quorum: 3}
	for i := range 6 {
		failed := slices.Repeat([]conn.Failure{{Node: new(conn.Node), Err: errors.New("x")}}, 5)
		for j := range i {
			failed[j].Err = redisconn.Permanentf("x")
		}
		if err := d.noQuorum("test", tally{failed: failed}); task.IsPermanent(err) != (i > 2) {
			t.Errorf("%d of 5 nodes have a permanent error: permanent is %v", i, task.IsPermanent(err))
		}
	}
}

func TestDocumentedRules(t *testing.T) {
	const forCopies = " +hset +hget +hdel +zadd +zrange +zrem" // optional, so a warning names them instead of the error
	if got, want := strings.Join(redistest.DocumentedRules(t, "redlock"), " "), (redisnode.Layout{Prefix: defaultPrefix}).Rules(false); got != want+forCopies {
		t.Errorf("the manual has the rules\n%s\nand the error\n%s", got, want)
	}
}

// A node that was down at the start is checked before its first request. That takes several round trips,
// for which no single request may have time.
func TestCheckOfNodeOutlastsItsCaller(t *testing.T) {
	t.Parallel()
	const roundTrip = 40 * time.Millisecond
	servers := testbed.RedisNodes(t, 3)
	through, p := testbed.Addrs(servers), servers[0].Proxy(t)
	through[0] = p.Addr()
	p.Delay(roundTrip / 2)
	d := open(t, servers, through, nil, func(o *redis.Options) { o.ContextTimeoutEnabled = true })
	eventually(t, "the node has passed the check", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), roundTrip*3/2)
		defer cancel()
		return d.nodes[0].Check(ctx) == nil
	})
	if n := p.Stats().Conns; n > 4 {
		t.Errorf("the check has opened %d connections", n)
	}
}
