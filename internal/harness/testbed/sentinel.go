package testbed

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	sentinelServers = 3
	sentinelCount   = 3
	masterName      = "distlock"

	// After a split vote, Sentinels wait twice this time. The default is three minutes.
	sentinelFailoverTimeout = 4 * time.Second
)

// SentinelSet is a Redis primary with two replicas, and three Sentinels that watch them.
type SentinelSet struct {
	servers   []*Server
	sentinels []*Server
}

// RedisSentinel starts a SentinelSet, and waits until a failover is possible.
func (b *Bed) RedisSentinel(ctx context.Context, opts ...Option) (*SentinelSet, error) {
	g, err := b.redisSentinel(ctx, b.options(opts))
	if err != nil {
		return nil, err
	}
	s := &SentinelSet{servers: g.servers[:sentinelServers], sentinels: g.servers[sentinelServers:]}
	return s, poll(ctx, "the Sentinels", func() error { return s.settled(ctx, true) })
}

func (b *Bed) redisSentinel(ctx context.Context, o options) (*group, error) {
	// Sentinel must rewrite its configuration file. In a container, root owns that file.
	b, err := b.forProcesses(ctx, "Redis with Sentinel")
	if err != nil {
		return nil, err
	}
	o = forReplication(o)
	// Sentinel makes the servers write their settings to their files. A user that is both
	// there and on the command line would keep the server from restarting.
	var users []string
	for _, user := range o.redisUsers {
		line := []string{"user"}
		for _, word := range user {
			line = append(line, strconv.Quote(word))
		}
		users = append(users, strings.Join(line, " "))
	}
	o.redisUsers = nil
	return b.start(ctx, sentinelServers+sentinelCount, func(ports []int) ([]*Server, []io.Closer, error) {
		dataPorts, sentinelPorts := ports[:sentinelServers], ports[sentinelServers:]
		var servers []*Server
		for i, port := range dataPorts {
			config := slices.Clone(users)
			if i > 0 {
				config = append(config, fmt.Sprintf("replicaof 127.0.0.1 %d", dataPorts[0]))
			}
			servers = append(servers, withConfigFile(b.redisServer(port, o), config))
		}
		for _, port := range sentinelPorts {
			s := newRedisProcess(fmt.Sprintf("sentinel-%d", b.serial()), port, o, []string{"--sentinel"})
			servers = append(servers, withConfigFile(s, sentinelConfig(port, dataPorts, sentinelPorts, o)))
		}
		return onOwnHosts(servers, o)
	})
}

// sentinelConfig names all servers and Sentinels. Discovering them would take up to ten seconds.
func sentinelConfig(own int, dataPorts, sentinelPorts []int, o options) []string {
	id := func(port int) string { return fmt.Sprintf("%040d", port) }
	config := []string{
		"sentinel myid " + id(own),
		"sentinel announce-ip 127.0.0.1",
		fmt.Sprintf("sentinel monitor %s 127.0.0.1 %d %d", masterName, dataPorts[0], sentinelCount/2+1),
		fmt.Sprintf("sentinel down-after-milliseconds %s %d", masterName, o.detection.Milliseconds()),
		fmt.Sprintf("sentinel failover-timeout %s %d", masterName, sentinelFailoverTimeout.Milliseconds()),
	}
	if o.redisPassword != "" {
		config = append(config, fmt.Sprintf("sentinel auth-pass %s %q", masterName, o.redisPassword))
	}
	for _, port := range dataPorts[1:] {
		config = append(config, fmt.Sprintf("sentinel known-replica %s 127.0.0.1 %d", masterName, port))
	}
	for _, port := range sentinelPorts {
		if port != own {
			config = append(config, fmt.Sprintf("sentinel known-sentinel %s 127.0.0.1 %d %s", masterName, port, id(port)))
		}
	}
	return config
}

// withConfigFile gives s a configuration file, in which it keeps its role across restarts.
func withConfigFile(s *Server, lines []string) *Server {
	const name = "conf/redis.conf"
	args, files := s.spec.args, s.spec.files
	s.spec.args = func(dir string) []string { return append([]string{dir + "/" + name}, args(dir)...) }
	s.spec.files = func(dir string) map[string]string {
		all := files(dir)
		all[name] = strings.Join(lines, "\n") + "\n"
		return all
	}
	return s
}

// MasterName returns the name under which the Sentinels know the primary.
func (s *SentinelSet) MasterName() string { return masterName }

// Addrs returns the host:port addresses of the Sentinels.
func (s *SentinelSet) Addrs() []string { return Addrs(s.sentinels) }

// Sentinels returns the Sentinels.
func (s *SentinelSet) Sentinels() []*Server { return slices.Clone(s.sentinels) }

// Servers returns the three data servers, whatever their present roles.
func (s *SentinelSet) Servers() []*Server { return slices.Clone(s.servers) }

// Primary waits until all running Sentinels name the same server, and it acts as a primary.
func (s *SentinelSet) Primary(t testing.TB) *Server {
	t.Helper()
	return pollServer(t, "a primary", s.primary)
}

// WaitPromotion is like Primary, but waits for another server than old.
func (s *SentinelSet) WaitPromotion(t testing.TB, old *Server) *Server {
	t.Helper()
	return pollServer(t, "a promotion", func(ctx context.Context) (*Server, error) {
		primary, err := s.primary(ctx)
		if primary == old {
			return nil, fmt.Errorf("the Sentinels still name %s", old.addr)
		}
		return primary, err
	})
}

func (s *SentinelSet) primary(ctx context.Context) (*Server, error) {
	var named []string
	for _, sentinel := range s.sentinels {
		if sentinel.inst.exited(ctx) {
			continue
		}
		hostPort := redis.NewStringSliceCmd(ctx, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", masterName)
		if err := sentinel.process(ctx, hostPort); err != nil && !errors.Is(err, redis.Nil) {
			return nil, err
		}
		if len(hostPort.Val()) != 2 {
			return nil, fmt.Errorf("the Sentinel at %s names no primary", sentinel.addr)
		}
		named = append(named, net.JoinHostPort(hostPort.Val()[0], hostPort.Val()[1]))
	}
	named = slices.Compact(named)
	for _, server := range s.servers {
		if slices.Equal(named, []string{server.addr}) {
			state, err := server.replication(ctx)
			if err == nil && !state.isPrimary() {
				err = fmt.Errorf("%s is not a primary", server.addr)
			}
			return server, err
		}
	}
	return nil, fmt.Errorf("the Sentinels name %v", named)
}

// WaitReplicated waits until both replicas have all that the primary has written so far.
func (s *SentinelSet) WaitReplicated(t testing.TB) {
	t.Helper()
	primary := s.Primary(t)
	try(t, func(ctx context.Context) error { return waitReplicated(ctx, primary, without(s.servers, primary)...) })
}

// Failover starts a planned failover with SENTINEL FAILOVER, and returns before the promotion.
// The old primary accepts writes until the Sentinels demote it, about ten seconds later, or
// until Heal.
func (s *SentinelSet) Failover(t testing.TB) { t.Helper(); try(t, s.StartFailover) }

// StartFailover is Failover without a testing.TB.
func (s *SentinelSet) StartFailover(ctx context.Context) error {
	return s.sentinels[0].order(ctx, "SENTINEL", "FAILOVER", masterName)
}

// Cut separates a zone of servers and Sentinels from the others, but not from clients. It needs the
// option [Zones]. Connections stay open, so a primary learns of the cut only from its replicas' silence.
// heal ends the cut, and resets these connections.
func (s *SentinelSet) Cut(t testing.TB, zone ...*Server) (heal func()) {
	t.Helper()
	return cutZone(t, slices.Concat(s.servers, s.sentinels), zone)
}

// Heal restarts what was killed, undoes [Server.StopReplication], and waits until the next
// failover is possible: both replicas are in sync, and all Sentinels know that they are up. After
// a fault, call WaitPromotion first. Heal does not resume paused servers.
func (s *SentinelSet) Heal(t testing.TB) {
	t.Helper()
	try(t, func(ctx context.Context) error {
		if err := revive(ctx, slices.Concat(s.servers, s.sentinels)); err != nil {
			return err
		}
		if err := allowReplication(ctx, s.servers); err != nil {
			return err
		}
		return poll(ctx, "the Sentinels", func() error {
			primary, err := s.primary(ctx)
			if err != nil {
				return err
			}
			if err := s.settled(ctx, false); err != nil {
				return err
			}
			for _, replica := range without(s.servers, primary) {
				if err := demote(ctx, replica, primary); err != nil {
					return err
				}
			}
			return s.settled(ctx, true)
		})
	})
	s.WaitReplicated(t)
}

// demote makes s a replica of primary, unless it is one. It sends the commands that the Sentinels
// would send ten seconds later.
func demote(ctx context.Context, s, primary *Server) error {
	state, err := s.replication(ctx)
	if err != nil || state.follows(primary) {
		return err
	}
	for _, command := range [][]any{
		{"REPLICAOF", "127.0.0.1", primary.spec.port},
		{"CONFIG", "REWRITE"},
		{"CLIENT", "KILL", "TYPE", "normal"},
		{"CLIENT", "KILL", "TYPE", "pubsub"},
	} {
		if _, err := s.send(ctx, command...); err != nil {
			return err
		}
	}
	return errors.New("the Sentinels must reconnect to " + s.addr)
}

// settled returns nil if no failover is under way, and each Sentinel is in touch with all servers
// and all other Sentinels.
//
// With demoted, each Sentinel must also have seen both replicas as such, which takes up to ten
// seconds. One that has missed a demotion would undo that server's next promotion at once.
func (s *SentinelSet) settled(ctx context.Context, demoted bool) error {
	for _, sentinel := range s.sentinels {
		for _, want := range []struct {
			command []any
			flags   string
			count   int
		}{
			{[]any{"SENTINEL", "MASTERS"}, "master", 1},
			{[]any{"SENTINEL", "REPLICAS", masterName}, "slave", sentinelServers - 1},
			{[]any{"SENTINEL", "SENTINELS", masterName}, "sentinel", sentinelCount - 1},
		} {
			peers := redis.NewMapStringStringSliceCmd(ctx, want.command...)
			if err := sentinel.process(ctx, peers); err != nil {
				return err
			}
			if len(peers.Val()) != want.count {
				return fmt.Errorf("the Sentinel at %s lists %d for %s, not %d", sentinel.addr, len(peers.Val()), commandText(want.command[1:]), want.count)
			}
			for _, peer := range peers.Val() {
				// Another Sentinel's verdict on the old primary lingers for five seconds, to no effect.
				flags := strings.TrimSuffix(peer["flags"], ",master_down")
				// The run ID comes from INFO. A Sentinel promotes no replica that has not answered INFO.
				if flags != want.flags || want.flags == "slave" && peer["runid"] == "" {
					return fmt.Errorf("the Sentinel at %s sees port %s as %s with the run ID %q", sentinel.addr, peer["port"], peer["flags"], peer["runid"])
				}
				if demoted && want.flags == "slave" && peer["role-reported"] != "slave" {
					return fmt.Errorf("the Sentinel at %s has not seen the demotion of port %s", sentinel.addr, peer["port"])
				}
				// Until its first sync, a replica of Redis 6.0 says that its link has been down since 1970. A Sentinel
				// that has not heard better does not promote it.
				if down, _ := strconv.ParseInt(peer["master-link-down-time"], 10, 64); demoted && down > time.Hour.Milliseconds() {
					return fmt.Errorf("the Sentinel at %s has not seen the first sync of port %s", sentinel.addr, peer["port"])
				}
			}
		}
	}
	return nil
}
