package target

import (
	"bytes"
	"context"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
)

// Requests returns how many requests the clients of t have sent so far. It does not count messages
// and watch events that servers push. The servers' own counters would include other programs.
// For a registered backend, it returns 0.
func (t *Target) Requests() int64 {
	if t.Store != nil {
		return int64(t.Store.Requests())
	}
	return t.sent.Load()
}

// countRequests makes all clients of t's URL report their requests to t.
func (t *Target) countRequests() {
	t.URL.Sent = func() { t.sent.Add(1) }
	t.URL.Tap = func(c net.Conn) net.Conn { return &redisConn{Conn: c, t: t} }
	t.URL.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err == nil && t.Backend == "zookeeper" {
			c = zooKeeperConn{c, &t.sent}
		}
		return c, err
	}
}

// A zooKeeperConn counts the requests written to it, including pings. The client library writes one
// at a time, and TLS makes one record of each.
type zooKeeperConn struct {
	net.Conn
	sent *atomic.Int64
}

func (c zooKeeperConn) Write(p []byte) (int, error) {
	c.sent.Add(1)
	return c.Conn.Write(p)
}

// A redisConn counts the Redis commands written to it.
type redisConn struct {
	net.Conn
	t          *Target
	unanswered atomic.Bool    // a command was written since the last Read
	scan       commandScanner // needs no lock: go-redis never calls Write concurrently
}

func (c *redisConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	commands := c.scan.commands(p[:n])
	c.t.sent.Add(commands)
	if commands > 0 && !c.unanswered.Swap(true) {
		commands-- // the first one begins a round trip
	}
	c.t.pipelined.Add(commands)
	return n, err
}

func (c *redisConn) Read(p []byte) (int, error) {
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
