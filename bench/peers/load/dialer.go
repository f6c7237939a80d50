package main

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"example.com/distlock/bench/internal/target"
	"example.com/distlock/bench/internal/workload"
)

// A dialer counts a client's connections to each server, and makes connecting hang during an outage.
// A proxy would accept the connections and keep even closed ones, until this process runs out of files.
type dialer struct {
	next  func(ctx context.Context, network, addr string) (net.Conn, error)
	isOff func(addr string) bool // connecting to such a server always hangs

	connected, refused, writes atomic.Int64 // to all servers

	mu                   sync.Mutex
	outageEnd            time.Time
	open, opened         map[string]int // by address, including attempts
	mostOpen, mostOpened int
}

// newDialer puts a dialer in front of that of t.
func newDialer(t *target.Target) *dialer {
	d := &dialer{next: t.URL.Dial, isOff: func(string) bool { return false }, open: map[string]int{}, opened: map[string]int{}}
	t.URL.Dial = d.dial
	return d
}

func (d *dialer) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	d.mu.Lock()
	d.open[addr]++
	d.opened[addr]++
	d.mostOpen, d.mostOpened = max(d.mostOpen, d.open[addr]), max(d.mostOpened, d.opened[addr])
	hang := time.Until(d.outageEnd)
	d.mu.Unlock()
	if d.isOff(addr) {
		hang = time.Hour
	}
	closed := sync.OnceFunc(func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.open[addr]--
	})
	_ = workload.Sleep(ctx, hang) // next reports the end of ctx as a network error
	conn, err := d.next(ctx, network, addr)
	if err != nil {
		if errors.Is(err, syscall.ECONNREFUSED) {
			d.refused.Add(1)
		}
		closed()
		return nil, err
	}
	d.connected.Add(1)
	return &countedConn{conn, closed, &d.writes}, nil
}

func (d *dialer) hangFor(length time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.outageEnd = time.Now().Add(length)
}

// most returns the most connections to one server: open at a time, and opened in all.
func (d *dialer) most() (open, opened int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mostOpen, d.mostOpened
}

type countedConn struct {
	net.Conn
	closed func()
	writes *atomic.Int64
}

func (c *countedConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

func (c *countedConn) Close() error {
	c.closed()
	return c.Conn.Close()
}

// countLogins counts the connections on which the Clients of t send the password to Redis or ZooKeeper. One does not
// get that far if its server is frozen or in an election, or if another one has answered first.
func countLogins(t *target.Target) func(context.Context) (float64, error) {
	var logins atomic.Int64
	u := *t.URL
	if t.Backend == "zookeeper" { // its driver ignores Tap, so the dialer takes over TLS
		t.URL.TLS = nil
		t.URL.Dial = func(ctx context.Context, _, addr string) (net.Conn, error) {
			conn, err := dialTLS(ctx, &u, addr)
			if err != nil {
				return nil, err
			}
			return &loginConn{Conn: conn, logins: &logins}, nil
		}
	} else {
		t.URL.Tap = func(conn net.Conn) net.Conn { return &loginConn{Conn: u.Tap(conn), logins: &logins} }
	}
	return func(context.Context) (float64, error) { return float64(logins.Load()), nil }
}

type loginConn struct {
	net.Conn
	logins  *atomic.Int64
	counted atomic.Bool
}

func (c *loginConn) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte(password)) && !c.counted.Swap(true) {
		c.logins.Add(1)
	}
	return c.Conn.Write(p)
}
