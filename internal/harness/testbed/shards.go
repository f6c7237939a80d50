package testbed

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

const (
	shardCount = 3
	hashSlots  = 16384

	// Redis abandons CLUSTER FAILOVER after this time.
	manualFailoverTimeout = 5 * time.Second
)

var errAllKilled = errors.New("all servers were killed")

// ShardSet is a Redis Cluster of three shards. A shard is a primary, or a primary and its replica.
// Restart its servers only with keepData: they would forget the Cluster otherwise.
type ShardSet struct {
	servers []*Server // server i belongs to shard i % shardCount
}

// RedisCluster starts a Redis Cluster of three primaries without replicas.
func (b *Bed) RedisCluster(ctx context.Context) ([]*Server, error) { return b.RedisShards(ctx, 0) }

// RedisShards starts a Redis Cluster of three primaries, with 0 or 1 replica each. The servers have the
// order of [ShardSet.Servers].
func (b *Bed) RedisShards(ctx context.Context, replicasPerPrimary int, opts ...Option) ([]*Server, error) {
	g, err := b.redisCluster(ctx, replicasPerPrimary, b.options(opts))
	if err != nil {
		return nil, err
	}
	c := &ShardSet{servers: g.servers}
	if err := c.form(ctx); err != nil {
		return nil, err
	}
	return g.servers, poll(ctx, "the Cluster", func() error { return c.settled(ctx) })
}

// redisCluster starts the servers. The second half of the group's ports is for the cluster bus.
func (b *Bed) redisCluster(ctx context.Context, replicasPerPrimary int, o options) (*group, error) {
	b, err := b.forRedis(ctx, o)
	if err != nil {
		return nil, err
	}
	o = forReplication(o)
	n := shardCount * (1 + replicasPerPrimary)
	return b.start(ctx, 2*n, func(ports []int) ([]*Server, []io.Closer, error) {
		servers := make([]*Server, n)
		for i := range servers {
			// The default port of the bus, 10000 higher, could belong to another Bed.
			args, busPort := []string{"--cluster-enabled", "yes"}, ports[i]+10000
			if !o.defaultBus {
				busPort = ports[n+i]
				args = append(args, "--cluster-port", strconv.Itoa(busPort))
			}
			if o.zones {
				args = append(args, "--cluster-announce-ip", "127.0.0.1")
			}
			// Without replicas, a short timeout would only stop the Cluster on a busy machine.
			if replicasPerPrimary > 0 {
				args = append(args, "--cluster-node-timeout", strconv.FormatInt(o.detection.Milliseconds(), 10))
			}
			o := o
			o.redisArgs = append(args, o.redisArgs...)
			servers[i] = b.redisServer(ports[i], o)
			servers[i].busPort = busPort
		}
		return onOwnHosts(servers, o, ports[n:]...)
	})
}

// form assigns the slots, introduces the servers to each other, and attaches the replicas.
func (c *ShardSet) form(ctx context.Context) error {
	for i, s := range c.servers {
		if err := s.order(ctx, "CLUSTER", "SET-CONFIG-EPOCH", i+1); err != nil {
			return err
		}
		if i < shardCount {
			command := []any{"CLUSTER", "ADDSLOTS"} // ADDSLOTSRANGE needs Redis 7.0
			for slot := firstSlot(i); slot < firstSlot(i+1); slot++ {
				command = append(command, slot)
			}
			if err := s.order(ctx, command...); err != nil {
				return err
			}
		}
		for _, other := range c.servers[:i] {
			if err := s.order(ctx, "CLUSTER", "MEET", "127.0.0.1", other.spec.port, other.busPort); err != nil {
				return err
			}
		}
	}
	for i, replica := range c.servers[shardCount:] {
		id, err := c.servers[i].send(ctx, "CLUSTER", "MYID")
		if err != nil {
			return err
		}
		err = poll(ctx, "a replica to meet its primary", func() error { return replica.order(ctx, "CLUSTER", "REPLICATE", id) })
		if err != nil {
			return err
		}
	}
	return nil
}

func firstSlot(shard int) int { return hashSlots * shard / shardCount }

// Addrs returns the host:port addresses of Servers.
func (c *ShardSet) Addrs() []string { return Addrs(c.servers) }

// Servers returns all servers. The first three start as the primaries of the first, second and
// last third of the slots. Their replicas follow in the same order.
func (c *ShardSet) Servers() []*Server { return slices.Clone(c.servers) }

// Primary waits until all running servers name the same running primary for key, and accept
// requests.
func (c *ShardSet) Primary(t testing.TB, key string) *Server {
	t.Helper()
	return pollServer(t, "the primary of "+key, func(ctx context.Context) (*Server, error) {
		running := c.running(ctx)
		if len(running) == 0 {
			return nil, errAllKilled
		}
		reply, err := running[0].send(ctx, "CLUSTER", "KEYSLOT", key)
		if err != nil {
			return nil, err
		}
		slot, err := strconv.Atoi(reply)
		if err != nil {
			return nil, err
		}
		return c.owner(ctx, slot)
	})
}

// WaitPromotion waits until the replica of old acts as a primary, and returns it. The other
// servers may learn of that a moment later.
func (c *ShardSet) WaitPromotion(t testing.TB, old *Server) *Server {
	t.Helper()
	replica := c.partner(t, old)
	try(t, func(ctx context.Context) error {
		return poll(ctx, "a promotion", func() error { return promoted(ctx, replica) })
	})
	return replica
}

func promoted(ctx context.Context, s *Server) error {
	state, err := s.replication(ctx)
	if err == nil && !state.isPrimary() {
		err = fmt.Errorf("%s is still a replica", s.addr)
	}
	return err
}

// Failover replaces primary by its replica with CLUSTER FAILOVER, and returns after the promotion.
func (c *ShardSet) Failover(t testing.TB, primary *Server) {
	t.Helper()
	try(t, c.partner(t, primary).Fault().TakeOver)
}

// TakeOver is [ShardSet.Failover] for the primary of this replica.
func (f Fault) TakeOver(ctx context.Context) error {
	// An attempt ends without a promotion if the primaries have voted on this shard a moment
	// ago. No command tells whether they would vote again.
	return poll(ctx, "a planned failover", func() error {
		if err := f.s.order(ctx, "CLUSTER", "FAILOVER"); err != nil && promoted(ctx, f.s) != nil {
			return err
		}
		attempt, cancel := context.WithTimeout(ctx, manualFailoverTimeout)
		defer cancel()
		return poll(attempt, "a promotion", func() error { return promoted(ctx, f.s) })
	})
}

// WaitReplicated waits until each replica has all that its primary has written so far.
func (c *ShardSet) WaitReplicated(t testing.TB) {
	t.Helper()
	for _, replica := range c.servers[shardCount:] {
		primary := c.partner(t, replica)
		try(t, func(ctx context.Context) error {
			if promoted(ctx, replica) == nil {
				return waitReplicated(ctx, replica, primary)
			}
			return waitReplicated(ctx, primary, replica)
		})
	}
}

// Cut is like [SentinelSet.Cut].
func (c *ShardSet) Cut(t testing.TB, zone ...*Server) (heal func()) {
	t.Helper()
	return cutZone(t, c.servers, zone)
}

// Heal restarts what was killed, undoes [Server.StopReplication], and waits until the next
// failover is possible: all servers agree on their roles, and the replicas are in sync. After a
// fault, call WaitPromotion first. Heal does not resume paused servers.
func (c *ShardSet) Heal(t testing.TB) {
	t.Helper()
	try(t, func(ctx context.Context) error {
		if err := revive(ctx, c.servers); err != nil {
			return err
		}
		if err := allowReplication(ctx, c.servers); err != nil {
			return err
		}
		return poll(ctx, "the Cluster", func() error { return c.settled(ctx) })
	})
	c.WaitReplicated(t)
}

// partner returns the other server of the shard of s.
func (c *ShardSet) partner(t testing.TB, s *Server) *Server {
	t.Helper()
	i := slices.Index(c.servers, s)
	switch {
	case i < 0:
		t.Fatal(errNotMember)
	case len(c.servers) == shardCount:
		t.Fatal("testbed: the Cluster has no replicas")
	}
	return c.servers[(i+shardCount)%len(c.servers)]
}

func (c *ShardSet) running(ctx context.Context) []*Server {
	return slices.DeleteFunc(c.Servers(), func(s *Server) bool { return s.inst.exited(ctx) })
}

// owner returns the primary of a slot, if it runs and all running servers agree.
func (c *ShardSet) owner(ctx context.Context, slot int) (*Server, error) {
	running := c.running(ctx)
	var named []string
	for _, s := range running {
		view, err := s.clusterView(ctx)
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(view, func(n clusterNode) bool { return n.serves(slot) })
		if i < 0 {
			return nil, fmt.Errorf("%s knows no primary of slot %d", s.addr, slot)
		}
		named = append(named, view[i].addr)
	}
	named = slices.Compact(named)
	for _, s := range running {
		if slices.Equal(named, []string{s.addr}) {
			return s, nil
		}
	}
	return nil, fmt.Errorf("the servers name %v for slot %d", named, slot)
}

// settled returns nil if all servers are in touch with each other, and agree on three primaries.
func (c *ShardSet) settled(ctx context.Context) error {
	var first []string
	for _, s := range c.servers {
		view, err := s.clusterView(ctx)
		if err != nil {
			return err
		}
		var primaries []string
		for _, n := range view {
			switch {
			case !n.connected || n.flags != "master" && n.flags != "slave":
				return fmt.Errorf("%s sees %s as %s (connected: %t)", s.addr, n.addr, n.flags, n.connected)
			case n.flags == "master":
				primaries = append(primaries, n.addr)
			}
		}
		slices.Sort(primaries)
		if first == nil {
			first = primaries
		}
		if len(view) != len(c.servers) || len(primaries) != shardCount || !slices.Equal(primaries, first) {
			return fmt.Errorf("%s knows %d servers and the primaries %v, and %s knows %v", s.addr, len(view), primaries, c.servers[0].addr, first)
		}
	}
	return nil
}

// clusterNode is a line of the reply to CLUSTER NODES.
type clusterNode struct {
	addr      string
	flags     string // without "myself"
	connected bool
	slots     []string // such as "7" and "9-12"
}

// clusterView returns what s knows about the Cluster, or an error if s refuses requests for keys.
func (s *Server) clusterView(ctx context.Context) ([]clusterNode, error) {
	reply, err := s.send(ctx, "CLUSTER", "INFO")
	if err != nil {
		return nil, err
	}
	if state := infoFields(reply)["cluster_state"]; state != "ok" {
		return nil, fmt.Errorf("%s is in the state %q", s.addr, state)
	}
	if reply, err = s.send(ctx, "CLUSTER", "NODES"); err != nil {
		return nil, err
	}
	var view []clusterNode
	for line := range strings.Lines(reply) {
		words := strings.Fields(line)
		if len(words) < 8 {
			return nil, fmt.Errorf("CLUSTER NODES at %s has the line %q", s.addr, line)
		}
		addr, _, _ := strings.Cut(words[1], "@")
		view = append(view, clusterNode{addr, strings.TrimPrefix(words[2], "myself,"), words[7] == "connected", words[8:]})
	}
	return view, nil
}

func (n clusterNode) serves(slot int) bool {
	return slices.ContainsFunc(n.slots, func(span string) bool {
		var first, last int
		numbers, _ := fmt.Sscanf(span, "%d-%d", &first, &last) // a slot that moves is in brackets
		return numbers > 0 && first <= slot && slot <= max(first, last)
	})
}
