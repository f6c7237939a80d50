package conn

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"example.com/distlock/internal/lib/core/task"
)

// This file leads requests around a member that is frozen or cut off.
//
// The client's connection takes turns among all members that have accepted it, so a frozen one gets every third
// request. Behind a load balancer it stays with one member, even if that has no leader. The connection may have other
// users, and gRPC cannot be told to avoid a member. So when requests keep failing, a Conn opens a new connection to each
// endpoint, and uses the first that reaches a leader. It returns to the client's connection when that works again.

const (
	// searchPause is the least time between two searches that find nothing, for each endpoint.
	searchPause = time.Second
	// searchOverlap is how much longer than that a search waits for an answer, for slow name lookups and handshakes.
	searchOverlap = 5 * time.Second
	// probePause is the least time between two requests to a member without a leader.
	probePause = 50 * time.Millisecond
	// minStay is how long a new route is kept if it answers at all. In an overloaded cluster, each change
	// would otherwise lead to the next.
	minStay = 10 * time.Second
)

// A route is the connection that requests use. When it is replaced, its requests and streams fail, and are repeated.
// After an election, that spares them the rest of their timeouts.
type route struct {
	cc  *grpc.ClientConn
	ctx context.Context
	end context.CancelFunc

	// These are zero for the client's connection.
	endpoint string
	began    time.Time

	answers   atomic.Int64 // number of requests that have succeeded
	searching atomic.Bool
}

func newRoute(cc *grpc.ClientConn) *route {
	r := &route{cc: cc}
	r.ctx, r.end = context.WithCancel(context.Background())
	return r
}

// bind returns a context that also ends with r.
func (r *route) bind(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(r.ctx, cancel)
	return ctx, func() { stop(); cancel() }
}

// unreachable reports whether no member accepts a connection. If one that the Conn has opened breaks, the client's
// takes its place.
func (c *Conn) unreachable() bool {
	cc := c.transport.route.Load().cc
	return cc == c.cli.ActiveConnection() && cc.GetState() == connectivity.TransientFailure
}

// search looks for a replacement for r in the background. A request has failed on r, and was sent when r had
// this number of answers.
func (c *Conn) search(r *route, answers int64) {
	if r.ctx.Err() != nil || r.searching.Swap(true) {
		return
	}
	go func() {
		defer r.searching.Store(false)
		if c.isKept(r, answers) {
			return
		}
		endpoints := c.cli.Endpoints()
		pause := time.Duration(len(endpoints)) * searchPause
		for _, endpoint := range endpoints {
			// The others get a head start. A member may answer reads, and yet be unable to forward renewals.
			var delay time.Duration
			if endpoint == r.endpoint && len(endpoints) > 1 {
				delay = firstTimeout
			}
			time.AfterFunc(delay, func() { c.detour(r, endpoint, pause) })
		}
		task.Sleep(c.open, pause)
	}()
}

// isKept reports whether r is younger than minStay, and has more answers by now or answers a read.
func (c *Conn) isKept(r *route, answers int64) bool {
	ctx, cancel := context.WithTimeout(c.open, c.timeout())
	defer cancel()
	return time.Since(r.began) < minStay && (r.answers.Load() > answers || c.reachesLeader(ctx, r))
}

// detour connects to endpoint. If that reaches a leader before any other, it replaces old. It asks again until the
// next search may begin, after pause.
func (c *Conn) detour(old *route, endpoint string, pause time.Duration) {
	if c.open.Err() != nil || c.cli.Ctx().Err() != nil || old.ctx.Err() != nil {
		return // even a canceled request makes gRPC connect
	}
	open, cancel := context.WithCancel(c.open)
	defer cancel()
	defer context.AfterFunc(c.cli.Ctx(), cancel)()
	cc, err := dialEndpoint(c.cli, endpoint)
	if err != nil {
		return
	}
	defer cc.Close()

	r := newRoute(cc)
	trial, stop := old.bind(open)
	defer stop()
	defer time.AfterFunc(pause+searchOverlap, stop).Stop()
	// The first answer can come before gRPC reports the state Ready, without which stay would return at once.
	for began := time.Now(); !c.reachesLeader(trial, r) || cc.GetState() != connectivity.Ready; {
		if time.Since(began) > pause || !task.Sleep(trial, max(probePause, time.Since(began)/8)) {
			return
		}
	}
	if r.endpoint, r.began = endpoint, time.Now(); c.replace(old, r) {
		home := newRoute(c.cli.ActiveConnection())
		c.stay(open, r, home)
		c.replace(r, home)
	}
}

func (c *Conn) replace(old, r *route) bool {
	defer old.end()
	return c.transport.route.CompareAndSwap(old, r)
}

// stay returns when r has broken or has been replaced, or when home works again.
func (c *Conn) stay(ctx context.Context, r, home *route) {
	ctx, stop := r.bind(ctx)
	defer stop()
	for ctx.Err() == nil {
		pause, cancel := context.WithTimeout(ctx, c.ReturnInterval)
		broken := r.cc.WaitForStateChange(pause, connectivity.Ready)
		cancel()
		if broken || ctx.Err() == nil && c.works(ctx, home) {
			return
		}
	}
}

// works sends as many requests on home as it has members to take turns.
func (c *Conn) works(ctx context.Context, home *route) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(len(c.cli.Endpoints()))*c.timeout())
	defer cancel()
	for range c.cli.Endpoints() {
		if !c.reachesLeader(ctx, home) {
			return false
		}
	}
	return true
}

// reachesLeader sends one read on r. A member checks its token only after a majority has confirmed the leader.
func (c *Conn) reachesLeader(ctx context.Context, r *route) bool {
	err := c.transport.invoke(ctx, r, pb.KV_Range_FullMethodName, c.termRequest(), new(pb.RangeResponse), kvOptions...)
	return err == nil || c.transport.needsLogin(err)
}

// dialEndpoint returns a new connection with the settings and the token of cli.
//
// It dials with a copy of cli, for two reasons. A connection logs in through the field Auth of its client, which
// would ask the member that has failed. And Dial reads the endpoints without their mutex.
func dialEndpoint(cli *clientv3.Client, endpoint string) (*grpc.ClientConn, error) {
	own := new(clientv3.Client)
	withFixedEndpoints(cli, func() { reflect.ValueOf(own).Elem().Set(reflect.ValueOf(cli).Elem()) })
	if own.ActiveConnection() == nil || len(own.Endpoints()) == 0 { // Dial would panic
		return nil, errors.ErrUnsupported
	}
	// The client takes the scheme of its first configured endpoint for all. Dial would take this one's, and might
	// leave out TLS.
	first, ok := firstConfigured(own)
	if ok {
		endpoint, ok = withScheme(endpoint, scheme(first))
	}
	if !ok {
		return nil, errors.ErrUnsupported
	}
	cc, err := own.Dial(endpoint)
	if err == nil {
		own.Auth = clientv3.NewAuthFromAuthClient(pb.NewAuthClient(cc), own)
	}
	return cc, err
}

// firstConfigured returns the first endpoint of the client's private Config, which SetEndpoints does not change.
func firstConfigured(cli *clientv3.Client) (endpoint string, ok bool) {
	config := reflect.ValueOf(cli).Elem().FieldByName("cfg")
	if !config.IsValid() || config.Type() != reflect.TypeFor[clientv3.Config]() || config.FieldByName("Endpoints").Len() == 0 {
		return "", false
	}
	return config.FieldByName("Endpoints").Index(0).String(), true
}

// withScheme returns an endpoint with the same address and the scheme s, which may be empty. It changes only
// endpoints of TCP.
func withScheme(endpoint, s string) (_ string, ok bool) {
	prefixes := map[string]string{"": "", "http": "http://", "https": "https://"}
	from, fromTCP := prefixes[scheme(endpoint)]
	to, toTCP := prefixes[s]
	if !fromTCP || !toTCP {
		return endpoint, scheme(endpoint) == s
	}
	if from != "" {
		endpoint, _, _ = strings.Cut(strings.TrimPrefix(endpoint, from), "/") // the client ignores a path
	}
	return to + endpoint, true
}

func scheme(endpoint string) string {
	s, rest, _ := strings.Cut(endpoint, ":")
	if s == "unix" || s == "unixs" || strings.HasPrefix(rest, "//") {
		return s
	}
	return ""
}
