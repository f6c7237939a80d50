package testbed

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/faultproxy"
)

// Redis starts one Redis server.
func (b *Bed) Redis(ctx context.Context, opts ...Option) (*Server, error) {
	g, err := b.redisNodes(ctx, 1, b.options(opts))
	if err != nil {
		return nil, err
	}
	return g.servers[0], nil
}

// RedisNodes starts n independent Redis servers.
func (b *Bed) RedisNodes(ctx context.Context, n int, opts ...Option) ([]*Server, error) {
	g, err := b.redisNodes(ctx, n, b.options(opts))
	if err != nil {
		return nil, err
	}
	return g.servers, nil
}

// RedisPair starts a Redis server and a replica of it, and waits until the
// replica is in sync. The replication goes through the replica's Link, unless ports are [Bed.Published].
func (b *Bed) RedisPair(ctx context.Context, opts ...Option) (primary, replica *Server, err error) {
	g, err := b.redisPair(ctx, b.options(opts))
	if err != nil {
		return nil, nil, err
	}
	return g.servers[0], g.servers[1], nil
}

func (b *Bed) redisNodes(ctx context.Context, n int, o options) (*group, error) {
	b, err := b.forRedis(ctx, o)
	if err != nil {
		return nil, err
	}
	if b.provider == nil {
		g, err := b.external(ctx, kindRedis, "DISTLOCK_TESTBED_REDIS", n, redisReady)
		if err == nil {
			g.servers = g.servers[:n]
		}
		return g, err
	}
	return b.start(ctx, n, func(ports []int) ([]*Server, []io.Closer, error) {
		servers := make([]*Server, n)
		for i, port := range ports {
			servers[i] = b.redisServer(port, o)
		}
		return servers, nil, nil
	})
}

func (b *Bed) redisPair(ctx context.Context, o options) (*group, error) {
	b, err := b.forRedis(ctx, o)
	if err != nil {
		return nil, err
	}
	var g *group
	if b.provider == nil {
		g, err = b.external(ctx, kindRedis, "DISTLOCK_TESTBED_REDIS_PAIR", 2, redisReady)
	} else {
		g, err = b.start(ctx, 2, func(ports []int) (_ []*Server, links []io.Closer, err error) {
			var link *faultproxy.Proxy
			source := loopback(ports[0])
			if !b.Published() {
				if link, err = faultproxy.New(source); err != nil {
					return nil, nil, err
				}
				source, links = link.Addr(), []io.Closer{link}
			}
			host, port, _ := net.SplitHostPort(source) // cannot fail: the address is our own
			primary := b.redisServer(ports[0], o)
			o := o
			o.redisArgs = append([]string{"--replicaof", host, port}, o.redisArgs...)
			replica := b.redisServer(ports[1], o)
			replica.link = link
			return []*Server{primary, replica}, links, nil
		})
	}
	if err != nil {
		return nil, err
	}
	for _, s := range g.servers { // the replica may report it before the primary
		synced := *s
		synced.ready = s.login.replicaInSync
		if err := synced.waitReady(ctx); err != nil {
			return nil, errors.Join(err, g.close())
		}
	}
	return g, nil
}

// forRedis returns the Bed that can apply the options to Redis.
func (b *Bed) forRedis(ctx context.Context, o options) (*Bed, error) {
	switch {
	case o.zones && runtime.GOOS != "linux":
		return nil, fmt.Errorf("testbed: Redis in zones has addresses such as 127.0.0.2, %w", errNeedsLinux)
	case o.process || o.redisProgram != "" || b.Published() && (o.zones || o.ownClock):
		return b.forProcesses(ctx, "Redis as a local process")
	case b.provider == nil && (o.redisPassword != "" || o.redisUsers != nil || o.redisTLS != noTLS):
		return nil, notExternal("Redis with a password, users or TLS")
	}
	return b, nil
}

func (b *Bed) redisServer(port int, o options) *Server {
	return newRedisServer(fmt.Sprintf("redis-%d", b.serial()), port, o)
}

func newRedisServer(name string, port int, o options) *Server {
	args := []string{
		"--save", "",
		"--repl-diskless-sync", "yes",
		"--repl-diskless-sync-delay", "0",
	}
	switch {
	case o.durable:
		args = append(args, "--appendonly", "yes", "--appendfsync", "always")
	case o.own:
		// Redis writes to the file before it replies, but does not sync. So the data
		// survives a SIGKILL.
		args = append(args, "--appendonly", "yes", "--appendfsync", "no")
	default:
		args = append(args, "--appendonly", "no")
	}
	if o.redisPassword != "" {
		args = append(args, "--masterauth", o.redisPassword)
	}
	for _, user := range o.redisUsers {
		args = append(append(args, "--user"), user...)
	}
	return newRedisProcess(name, port, o, append(args, o.redisArgs...))
}

// newRedisProcess defines what data servers and Sentinels have in common: the program, and how
// clients connect.
func newRedisProcess(name string, port int, o options, more []string) *Server {
	login := redisLogin{password: o.redisPassword, tls: o.redisTLS}
	s := &spec{
		kind:     kindRedis,
		name:     name,
		port:     port,
		program:  o.redisProgram,
		ownClock: o.ownClock,
		durable:  o.durable,
		files:    func(string) map[string]string { return login.tls.files() },
	}
	s.args = func(dir string) []string {
		args := []string{"--dir", dir + "/data", "--bind", s.listenHost(), "--daemonize", "no"}
		if s.gateway != "" { // the engine forwards connections from another address than loopback
			args = append(args, "--protected-mode", "no")
		}
		if login.password != "" {
			args = append(args, "--requirepass", login.password)
		}
		return slices.Concat(args, redisListenArgs(login.tls, dir, port), more)
	}
	return &Server{kind: kindRedis, addr: loopback(port), spec: s, login: login, tls: login.tls, ready: login.ready}
}

// redisListenArgs returns the arguments that make Redis listen on port.
func redisListenArgs(m tlsMode, dir string, port int) []string {
	if m == noTLS {
		return []string{"--port", strconv.Itoa(port)}
	}
	args := []string{
		"--port", "0",
		"--tls-port", strconv.Itoa(port),
		"--tls-ca-cert-file", dir + "/" + authorityFile,
		"--tls-cert-file", dir + "/" + certificateFile,
		"--tls-key-file", dir + "/" + keyFile,
		"--tls-replication", "yes",
		"--tls-cluster", "yes",
	}
	if m == serverTLS {
		args = append(args, "--tls-auth-clients", "no")
	}
	return args
}

// redisReady returns nil if a server without TLS responds, even if it asks for a password.
func redisReady(ctx context.Context, addr string) error { return redisLogin{}.ready(ctx, addr) }

func (l redisLogin) ready(ctx context.Context, addr string) error {
	ping := redis.NewStringCmd(ctx, "PING")
	err := l.process(ctx, addr, ping)
	switch {
	case needsPassword(err):
		return nil
	case err == nil && ping.Val() != "PONG":
		return fmt.Errorf("PING was answered with %q", ping.Val())
	}
	return err
}

// replicaInSync returns nil if a replica, or its primary, reports that the replica is in sync.
func (l redisLogin) replicaInSync(ctx context.Context, addr string) error {
	info := redis.NewStringCmd(ctx, "INFO", "replication")
	err := l.process(ctx, addr, info)
	switch {
	case needsPassword(err):
		return nil // the test has set a password with RedisArgs, so the state cannot be checked
	case err == nil && infoFields(info.Val())["master_link_status"] != "up" && !strings.Contains(info.Val(), ",state=online,"):
		return errors.New("the replica is not in sync")
	}
	return err
}

// Password returns the password of [RedisPassword], or "".
func (s *Server) Password() string { return s.login.password }

// RedisVersion returns the name and the version of a Redis server, such as "Valkey 8.1.1".
func (s *Server) RedisVersion(t testing.TB) string {
	t.Helper()
	reply, err := s.send(t.Context(), "INFO", "server")
	check(t, err)
	info := infoFields(reply)
	// Valkey also reports the version of Redis with which it is compatible.
	if version, ok := info["valkey_version"]; ok {
		return "Valkey " + version
	}
	return "Redis " + info["redis_version"]
}
