package demo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
	"github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
)

const redlockNodes = 5

// usualSize is the number of servers of each backend.
var usualSize = map[backend]int{onRedis: 1, onRedlock: redlockNodes, onZooKeeper: 3, onEtcd: 3}

// longSessions lets ZooKeeper grant longTTL. Its longest session has 20 ticks.
var longSessions = testbed.Tick(longTTL / 20)

// servers are the lock servers of a scene.
type servers struct {
	addrs     []string
	databases bool // the Redlock nodes are databases of one server
	about     string

	// Only a scene that has started the servers has these fields, so no other can harm them.
	members []*testbed.Server
	cluster *testbed.Cluster // ZooKeeper and etcd

	nodes []*redis.Client // Redis and Redlock: the scene's view of each server, without faults
}

// A pool has the servers that scenes share: those of the user, and others that it starts when
// they are first needed.
type pool struct {
	provider string
	given    map[backend][]string

	mu      sync.Mutex
	started map[backend]servers
	broken  map[backend]error
	beds    []*testbed.Bed
}

func newPool(cfg Config) *pool {
	return &pool{
		provider: cmp.Or(cfg.Provider, "processes"),
		started:  make(map[backend]servers),
		broken:   make(map[backend]error),
		given: map[backend][]string{
			onRedis:     cfg.Redis[:min(1, len(cfg.Redis))],
			onRedlock:   cfg.Redis,
			onZooKeeper: cfg.ZooKeeper,
			onEtcd:      cfg.Etcd,
		},
	}
}

func (p *pool) close() (err error) {
	for _, bed := range p.beds {
		err = errors.Join(err, bed.Close())
	}
	return err
}

// giveUp makes further scenes on the shared servers of b fail at once, and not after a timeout each.
func (p *pool) giveUp(b backend, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.broken[b] = err
}

func (p *pool) shared(ctx context.Context, b backend) (servers, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.broken[b]; err != nil {
		return servers{}, fmt.Errorf("in an earlier scene, %w", err)
	}
	if addrs := p.given[b]; len(addrs) > 0 {
		return givenServers(ctx, b, addrs)
	}
	if _, ok := p.started[b]; !ok {
		sv, bed, err := p.start(ctx, b, usualSize[b])
		if err != nil {
			return servers{}, err
		}
		p.beds = append(p.beds, bed)
		p.started[b] = servers{addrs: sv.addrs, about: sv.about}
	}
	return p.started[b], nil
}

func givenServers(ctx context.Context, b backend, addrs []string) (servers, error) {
	for _, addr := range addrs {
		c, err := (&net.Dialer{Timeout: 5 * time.Second}).DialContext(ctx, "tcp", addr)
		if err != nil {
			return servers{}, fmt.Errorf("cannot reach %s: %w", b, err)
		}
		c.Close()
	}
	if b == onRedlock && len(addrs) == 1 {
		return servers{
			addrs:     slices.Repeat(addrs, redlockNodes),
			databases: true,
			about: "databases 0 to 4 of your Redis at " + addrs[0] + ". This is a demonstration WITHOUT ISOLATION: " +
				"these five nodes would all fail together",
		}, nil
	}
	return servers{addrs: addrs, about: "yours at " + strings.Join(addrs, ", ")}, nil
}

// start starts n servers. They run until the Bed is closed.
func (p *pool) start(ctx context.Context, b backend, n int, opts ...testbed.Option) (sv servers, bed *testbed.Bed, err error) {
	if bed, err = testbed.Open(ctx, testbed.Config{Provider: p.provider, Log: io.Discard}); err != nil {
		return sv, nil, err
	}
	switch b {
	case onZooKeeper:
		sv.cluster, err = bed.ZooKeeper(ctx, n, opts...)
	case onEtcd:
		sv.cluster, err = bed.Etcd(ctx, n, opts...)
	default:
		b = onRedis
		sv.members, err = bed.RedisNodes(ctx, n, opts...)
	}
	if err != nil {
		return sv, nil, errors.Join(err, bed.Close())
	}
	if sv.cluster != nil {
		sv.members = sv.cluster.Servers()
	}
	for _, m := range sv.members {
		sv.addrs = append(sv.addrs, m.Addr())
	}
	sv.about = fmt.Sprintf("%d × %s on this machine", n, b)
	if bed.Provider() == "containers" {
		sv.about += ", in containers"
	}
	return sv, bed, nil
}

// startServers starts n servers that the scene may harm. Call it before the first actor starts.
func (s *stage) startServers(n int, opts ...testbed.Option) {
	sv, bed, err := s.pool.start(s.ctx, s.backend, n, opts...)
	if err != nil {
		s.must(fmt.Errorf("this scene harms its servers, so it must start them itself: %w", err))
	}
	s.cleanup(bed.Close)
	sv.about += ", started for this scene"
	s.use(sv)
}

// borrowServers lets the scene use shared servers.
func (s *stage) borrowServers() {
	sv, err := s.pool.shared(s.ctx, s.backend)
	s.must(err)
	s.use(sv)
	s.cleanup(s.deleteKeys)
}

func (s *stage) use(sv servers) {
	s.note("Servers: %s.", sv.about)
	if slices.Contains(bothRedis, s.backend) {
		sv.nodes = dialRedis(sv.addrs, sv.databases)
	}
	for _, node := range sv.nodes {
		s.cleanup(node.Close)
	}
	s.servers = &sv
	for i := range sv.addrs {
		s.update(func() { s.serverViews = append(s.serverViews, serverView{Name: s.serverName(i)}) })
		s.setServer(i, running)
	}
}

func (s *stage) serverName(i int) string {
	switch {
	case len(s.servers.addrs) == 1:
		return string(s.backend)
	case s.backend == onRedlock:
		return fmt.Sprint("node ", i+1)
	case s.backend != onRedis:
		return fmt.Sprint("server ", i+1)
	case i == 0:
		return "primary"
	}
	return fmt.Sprint("replica ", i)
}

func dialRedis(addrs []string, databases bool) []*redis.Client {
	nodes := make([]*redis.Client, len(addrs))
	for i, addr := range addrs {
		o := &redis.Options{Addr: addr, ContextTimeoutEnabled: true}
		if databases {
			o.DB = i
		}
		nodes[i] = redis.NewClient(o)
	}
	return nodes
}

func dialZooKeeper(addrs []string) (*zk.Conn, error) {
	conn, _, err := zk.Connect(addrs, patience, zk.WithLogger(log.New(io.Discard, "", 0)))
	return conn, err
}

func dialEtcd(addrs []string) (*clientv3.Client, error) {
	retry := grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: patience}
	retry.Backoff.MaxDelay = time.Second // by default, it can take two minutes to notice a restart
	return clientv3.New(clientv3.Config{Endpoints: addrs, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithConnectParams(retry)}})
}

// consensusRoot begins all of the demo's keys in ZooKeeper and etcd.
const consensusRoot = "distlock-demo"

// layout returns the names of the scene's keys in Redis.
func (s *stage) layout() redisnode.Layout { return redisnode.Layout{Prefix: "distlock-" + s.name} }

// deleteKeys deletes the scene's keys in Redis. Some of them would never expire.
func (s *stage) deleteKeys() error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(s.ctx), 5*time.Second)
	defer cancel()
	l := s.layout()
	keys := []string{s.plainKey(), l.Version(), l.Lock(s.name), l.Clock(s.name), l.Queue(s.name), l.Places(s.name)}
	for _, name := range s.warmUps {
		keys = append(keys, l.Clock(name))
	}
	var err error
	for _, node := range s.servers.nodes {
		err = errors.Join(err, node.Del(ctx, keys...).Err())
	}
	return err
}

// nobody stands for the owner of a key that does not exist.
const nobody = "-"

// owner returns the actor that owns the lock's key on a Redis server, which may be a replica.
func (s *stage) owner(node int) string {
	text, err := s.servers.nodes[node].Get(s.ctx, s.layout().Lock(s.name)).Result()
	if errors.Is(err, redis.Nil) {
		return nobody
	}
	s.must(err)
	v, err := redisnode.ParseValue(text)
	s.must(err)
	return cmp.Or(v.Metadata, nobody)
}

// showKeys waits until the lock's keys have these owners, one for each Redis server, and shows
// them. It does not ask servers whose owner is "down".
func (s *stage) showKeys(owners string) {
	want := strings.Fields(owners)
	for i, owner := range want {
		s.until(fmt.Sprintf("node %d has the owner %q", i+1, owner), func() bool { return owner == "down" || s.owner(i) == owner })
	}
	switch {
	case owners == "- - - - -":
		s.say("nodes 1-5", "have no key for the lock")
	case len(want) > 1:
		s.say("nodes 1-5", "have the keys of: %s", strings.ReplaceAll(strings.Join(want, ", "), nobody, "none"))
	case owners == nobody:
		s.say("Redis", "has no key for the lock")
	default:
		s.say("Redis", "has %s's key", owners)
	}
}

// proxy returns a link to addr that the scene can cut.
func (s *stage) proxy(addr string) *faultproxy.Proxy {
	p, err := faultproxy.New(addr)
	s.must(err)
	s.cleanup(p.Close)
	return p
}

// killServer kills a server that the scene has started.
func (s *stage) killServer(i int) {
	s.must(s.servers.members[i].Fault().Kill(s.ctx))
	s.setServer(i, dead)
	s.fault("%s dies (SIGKILL)", s.serverName(i))
}

// restartServer starts a server that the scene has killed.
func (s *stage) restartServer(i int, keepData bool) {
	s.setServer(i, starting)
	s.must(s.servers.members[i].Fault().Restart(s.ctx, keepData))
	s.setServer(i, running)
	s.showRestart(i, keepData)
}

func (s *stage) showRestart(i int, keepData bool) {
	if keepData {
		s.say(s.serverName(i), "starts again, and reads its data from disk")
	} else {
		s.say(s.serverName(i), "starts again, without its data")
	}
}

// leader returns the index of the leader of ZooKeeper or etcd. It waits for an election.
func (s *stage) leader() int {
	leader, err := s.servers.cluster.FindLeader(s.ctx)
	s.must(err)
	i := slices.Index(s.servers.members, leader)
	s.annotate(i, "leader")
	return i
}
