package bench

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"example.com/distlock"
	"example.com/distlock/etcdbackend"
	"example.com/distlock/internal/faultproxy"
	"example.com/distlock/internal/memserver"
	"example.com/distlock/internal/testbed"
	"example.com/distlock/redisbackend"
	"example.com/distlock/redlockbackend"
	"example.com/distlock/zkbackend"
)

// A target is a backend and its running servers.
type target struct {
	backend string
	addrs   []string
	servers []*testbed.Server
	cluster *testbed.Cluster // only for ZooKeeper and etcd
	store   *memserver.Store // only for the backend "memory"

	durability    string                          // describes when writes are safe
	delaysMembers bool                            // the proxies at addrs delay data, and so do those between the servers
	fault         func(addr string) testbed.Fault // nil for external servers, which cannot be killed

	sent           atomic.Int64 // requests sent by all conns; not used for ZooKeeper, see requests
	pipelined      atomic.Int64 // Redis only: requests that shared the round trip of an earlier one
	statusRequests atomic.Int64 // ZooKeeper only: status requests sent by the method requests
}

// A conn is a lock client with its own connections.
type conn struct {
	*distlock.Client
	closers []func() error
}

func (c *conn) Close() error {
	err := c.Client.Close()
	for _, f := range c.closers {
		err = errors.Join(err, f())
	}
	return err
}

// dial returns a lock client with its own connections. It does not send any request yet.
func (t *target) dial(opts ...distlock.Option) (*conn, error) {
	opts = append([]distlock.Option{distlock.WithLogger(slog.New(slog.DiscardHandler))}, opts...) // failures are in the report
	switch c := new(conn); t.backend {
	case "memory":
		l, err := memserver.New(t.store, nil, opts...)
		c.Client = l
		return c, err
	case "redis":
		r := t.redis(t.addrs[0])
		l, err := redisbackend.New(r, nil, opts...)
		c.Client, c.closers = l, []func() error{r.Close}
		return c, err
	case "redlock":
		var nodes []redis.UniversalClient
		for _, a := range t.addrs {
			r := t.redis(a)
			nodes, c.closers = append(nodes, r), append(c.closers, r.Close)
		}
		l, err := redlockbackend.New(nodes, nil, opts...)
		c.Client = l
		return c, err
	case "zookeeper":
		l, err := zkbackend.New(t.addrs, nil, opts...)
		c.Client = l
		return c, err
	case "etcd":
		e, err := t.etcd()
		if err != nil {
			return nil, err
		}
		l, err := etcdbackend.New(e, nil, opts...)
		c.Client, c.closers = l, []func() error{e.Close}
		return c, err
	}
	return nil, fmt.Errorf("unknown backend %q", t.backend)
}

// dialAll calls dial n times. If one call fails, it closes all clients.
func (t *target) dialAll(n int, opts ...distlock.Option) (conns []*conn, closeAll func(), err error) {
	closeAll = func() {
		for _, c := range conns {
			_ = c.Close() // the workload has already reported an unreachable server
		}
	}
	for range n {
		c, err := t.dial(opts...)
		if err != nil {
			closeAll()
			return nil, nil, err
		}
		conns = append(conns, c)
	}
	return conns, closeAll, nil
}

func (t *target) redis(addr string) *redis.Client {
	var d net.Dialer
	return redis.NewClient(&redis.Options{
		Addr:                  addr,
		ContextTimeoutEnabled: true, // as redisbackend recommends
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			c, err := d.DialContext(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return &countedConn{Conn: c, t: t}, nil
		},
	})
}

func (t *target) etcd() (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Endpoints: t.addrs,
		Logger:    zap.NewNop(),
		DialOptions: []grpc.DialOption{
			grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
				t.sent.Add(1)
				return invoke(ctx, method, req, reply, cc, opts...)
			}),
			grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, stream grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
				s, err := stream(ctx, desc, cc, method, opts...)
				if err != nil {
					return nil, err
				}
				return &countedStream{s, &t.sent}, nil
			}),
		},
	})
}

// requests returns how many requests clients have sent to the servers so far. It does not
// count messages and watch events that servers push.
func (t *target) requests(ctx context.Context) (int64, error) {
	switch t.backend {
	case "memory":
		return int64(t.store.Requests()), nil
	case "zookeeper":
		// The client library cannot count requests, but each server counts what it
		// receives. That includes pings and these status requests.
		var sum int64
		for _, a := range t.addrs {
			status, err := zkStatus(ctx, a)
			if err != nil {
				return 0, err
			}
			n, err := strconv.ParseInt(status["Received"], 10, 64)
			if err != nil {
				return 0, fmt.Errorf("ZooKeeper at %s did not report its number of received packets", a)
			}
			sum += n
		}
		return sum - t.statusRequests.Add(int64(len(t.addrs))), nil
	}
	return t.sent.Load(), nil
}

// reachable returns an error if a server does not respond. A cluster may work without that
// server, but its results would not be those of the described set-up.
func (t *target) reachable(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for i, s := range t.servers {
		if err := s.Ping(ctx); err != nil {
			return fmt.Errorf("server %d of %d: %w", i+1, len(t.servers), err)
		}
	}
	return nil
}

// behindProxies returns a target whose clients reach the servers of t through fault proxies.
func (t *target) behindProxies() (*target, proxies, error) {
	via := &target{backend: t.backend, servers: t.servers}
	var all proxies
	for _, addr := range t.addrs {
		p, err := faultproxy.New(addr)
		if err != nil {
			all.close()
			return nil, nil, err
		}
		all, via.addrs = append(all, p), append(via.addrs, p.Addr())
	}
	return via, all, nil
}

type proxies []*faultproxy.Proxy

func (all proxies) close() {
	for _, p := range all {
		_ = p.Close() // the result does not depend on it
	}
}

// zkStatus asks a ZooKeeper server for its status. It sends the command "srvr", which
// servers allow by default.
func zkStatus(ctx context.Context, addr string) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	var d net.Dialer
	c, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	if deadline, ok := ctx.Deadline(); ok {
		_ = c.SetDeadline(deadline)
	}
	if _, err := c.Write([]byte("srvr")); err != nil {
		return nil, err
	}
	status := map[string]string{}
	lines := bufio.NewScanner(c)
	for lines.Scan() {
		if key, value, ok := strings.Cut(lines.Text(), ": "); ok {
			status[key] = value
		}
	}
	return status, lines.Err()
}

// A countedConn counts the Redis commands written to it.
type countedConn struct {
	net.Conn
	t          *target
	unanswered atomic.Bool    // a command was written since the last Read
	scan       commandScanner // needs no lock: go-redis never calls Write concurrently
}

func (c *countedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	commands := c.scan.commands(p[:n])
	c.t.sent.Add(commands)
	if commands > 0 && !c.unanswered.Swap(true) {
		commands-- // the first one begins a round trip
	}
	c.t.pipelined.Add(commands)
	return n, err
}

func (c *countedConn) Read(p []byte) (int, error) {
	defer c.unanswered.Store(false)
	return c.Conn.Read(p)
}

// A commandScanner counts the commands that a client sends in the Redis protocol. Each
// command is an array of strings: "*2\r\n$3\r\nGET\r\n$1\r\nk\r\n". A command may be split
// over several writes.
type commandScanner struct {
	strings int    // strings of the current command that are still missing
	skip    int    // bytes of the current string and its line end that are still missing
	line    []byte // header line, as far as it has been read
}

func (s *commandScanner) commands(p []byte) (n int64) {
	for len(p) > 0 {
		if s.skip > 0 {
			k := min(s.skip, len(p))
			s.skip -= k
			p = p[k:]
			if s.skip == 0 {
				s.strings--
				if s.strings == 0 {
					n++
				}
			}
			continue
		}
		head, rest, whole := bytes.Cut(p, []byte("\n"))
		s.line = append(s.line, head...)
		if !whole {
			return n
		}
		p = rest
		header := strings.TrimSpace(string(s.line))
		s.line = s.line[:0]
		if header == "" {
			continue
		}
		size, _ := strconv.Atoi(header[1:])
		if header[0] == '*' {
			s.strings = size
		} else {
			s.skip = size + len("\r\n")
		}
	}
	return n
}

// A countedStream counts the messages that an etcd client sends on a stream.
type countedStream struct {
	grpc.ClientStream
	sent *atomic.Int64
}

func (s *countedStream) SendMsg(m any) error {
	s.sent.Add(1)
	return s.ClientStream.SendMsg(m)
}
