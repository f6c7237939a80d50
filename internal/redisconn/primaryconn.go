package redisconn

import (
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"syscall"
)

// errSwitched wraps io.EOF, after which go-redis repeats a request on another connection.
var errSwitched = fmt.Errorf("the Sentinels have named another primary (%w)", io.EOF)

// A primaryConn sends nothing once the Sentinels have named another primary. go-redis closes the connections to the
// former one, but misses those that are being dialed. A reply on them would pass for one of the new primary.
type primaryConn struct {
	net.Conn
	address string
	named   *atomic.Value
}

func (c primaryConn) Write(p []byte) (int, error) {
	if c.named.Load() != c.address {
		return 0, errSwitched
	}
	return c.Conn.Write(p)
}

// NetConn lets go-redis find the socket below TLS.
func (c primaryConn) NetConn() net.Conn { return c.Conn }

// A primarySocket lets go-redis see that the server has closed an idle connection.
type primarySocket struct {
	primaryConn
	syscall.Conn
}

// whileNamed returns a conn that works only while named has its address.
func whileNamed(conn net.Conn, address string, named *atomic.Value) net.Conn {
	c := primaryConn{conn, address, named}
	if socket, ok := conn.(syscall.Conn); ok {
		return primarySocket{c, socket}
	}
	return c
}
