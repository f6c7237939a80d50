package main

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock/bench/internal/target"
	"example.com/distlock/bench/internal/workload"
)

// A dialer counts a client's connections to each server, and makes connecting hang during an outage.
// A proxy would accept the connections and keep even closed ones, until this process runs out of files.
type dialer struct {
	next  func(ctx context.Context, network, addr string) (net.Conn, error)
	isOff func(addr string) bool // connecting to such a server always hangs

	connected, writes atomic.Int64 // to all servers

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
