package testbed

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"example.com/distlock/internal/harness/faultproxy"
)

// Cluster is a ZooKeeper ensemble or an etcd cluster. It may consist of a single server.
type Cluster struct {
	servers  []*Server
	leads    func(ctx context.Context, addr string) (bool, error)
	cut      func(member int) (heal func()) // nil for external servers
	links    []*faultproxy.Proxy            // each message between members passes exactly one
	cuttable bool
}

var (
	errNotMember   = errors.New("testbed: the server is not a member of this cluster")
	errNotCuttable = fmt.Errorf("testbed: there are no proxies between the members; they need the option testbed.Own() or testbed.Cuttable(), and no published ports: %w", errors.ErrUnsupported)
)

// Servers returns the members.
func (c *Cluster) Servers() []*Server { return slices.Clone(c.servers) }

// Addrs returns the members' host:port addresses for clients.
func (c *Cluster) Addrs() []string { return Addrs(c.servers) }

// Addrs returns the host:port addresses of servers.
func Addrs(servers []*Server) []string {
	addrs := make([]string, len(servers))
	for i, s := range servers {
		addrs[i] = s.addr
	}
	return addrs
}

// Leader returns the leader. If there is none, it waits for one.
func (c *Cluster) Leader(t testing.TB) *Server {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	s, err := c.FindLeader(ctx)
	check(t, err)
	return s
}

// NextLeader waits until another member than old is the leader, and returns it. It does not ask
// old, so a paused server does not delay the answer.
func (c *Cluster) NextLeader(t testing.TB, old *Server) *Server {
	t.Helper()
	others := Cluster{servers: without(c.servers, old), leads: c.leads}
	return others.Leader(t)
}

// Restart kills the members that are running, starts all of them with their data and waits until
// they respond. [Server.Restart] cannot end an outage of all members, since it waits for a quorum.
func (c *Cluster) Restart(t testing.TB) {
	t.Helper()
	try(t, func(ctx context.Context) error {
		return c.restart(ctx, func(context.Context, *Server) error { return nil })
	})
}

// restart calls prepare for each member while all are down.
func (c *Cluster) restart(ctx context.Context, prepare func(context.Context, *Server) error) error {
	for _, step := range []func(*Server) error{
		func(s *Server) error { return s.Fault().Kill(ctx) },
		func(s *Server) error { return prepare(ctx, s) },
		func(s *Server) error { return s.inst.start(ctx) },
		func(s *Server) error { return s.waitReady(ctx) },
	} {
		for _, s := range c.servers {
			if err := step(s); err != nil {
				return err
			}
		}
	}
	return nil
}

// Cut isolates a member from the other members, but not from its clients. Nothing passes
// between the members in either direction, but their connections stay open. heal ends the
// cut. A second call of heal does nothing. As an exception, an etcd follower can forward renewals
// until its election timeout.
func (c *Cluster) Cut(t testing.TB, s *Server) (heal func()) {
	t.Helper()
	heal, err := c.Isolate(s)
	check(t, err)
	return heal
}

// Delay delays all data between the members by d, in each direction. It does not delay
// their clients. Delay(0) ends the delay. For external servers, without the option
// [Cuttable], and if ports are [Bed.Published], the error matches [errors.ErrUnsupported].
func (c *Cluster) Delay(d time.Duration) error {
	switch {
	case c.cut == nil:
		return fmt.Errorf("testbed: delay: external servers cannot be controlled: %w", errors.ErrUnsupported)
	case !c.cuttable:
		return errNotCuttable
	case c.servers[0].shared:
		return errors.New("testbed: delay: the servers are shared with other tests; use the option testbed.Own()")
	}
	for _, p := range c.links {
		p.Delay(d)
	}
	return nil
}

// Leads asks s once whether it takes itself for the leader.
func (c *Cluster) Leads(ctx context.Context, s *Server) (bool, error) { return c.leads(ctx, s.addr) }

// FindLeader is Leader without a testing.TB.
func (c *Cluster) FindLeader(ctx context.Context) (*Server, error) {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		var errs []error
		for _, s := range c.servers {
			once, cancel := context.WithTimeout(ctx, time.Second)
			ok, err := c.leads(once, s.addr)
			cancel()
			if ok {
				return s, nil
			}
			errs = append(errs, err)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil, fmt.Errorf("testbed: no leader: %w", errors.Join(append(errs, ctx.Err())...))
		}
	}
}

// Isolate is Cut without a testing.TB.
func (c *Cluster) Isolate(s *Server) (heal func(), err error) {
	member := slices.Index(c.servers, s)
	switch {
	case c.cut == nil:
		return nil, fmt.Errorf("testbed: cut: external servers cannot be controlled: %w", errors.ErrUnsupported)
	case s.shared:
		return nil, errors.New("testbed: cut: the servers are shared with other tests; use the option testbed.Own()")
	case len(c.links) == 0:
		return nil, errNotCuttable
	case member < 0:
		return nil, errNotMember
	}
	return sync.OnceFunc(c.cut(member)), nil
}
