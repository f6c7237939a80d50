package main

import (
	"context"
	"net"
	"sync"
	"time"

	"example.com/distlock/bench/internal/workload"
)

// A dialer counts a client's connections to each server, and makes connecting hang during an outage.
// A proxy would accept the connections and keep even closed ones, until this process runs out of files.
type dialer struct {
	next func(ctx context.Context, network, addr string) (net.Conn, error)

	mu                   sync.Mutex
	outageEnd            time.Time
	open, opened         map[string]int // by address, including attempts
	mostOpen, mostOpened int
}

func (d *dialer) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	d.mu.Lock()
	d.open[addr]++
	d.opened[addr]++
	d.mostOpen, d.mostOpened = max(d.mostOpen, d.open[addr]), max(d.mostOpened, d.opened[addr])
	hang := time.Until(d.outageEnd)
	d.mu.Unlock()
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
	return &countedConn{conn, closed}, nil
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
}

func (c *countedConn) Close() error {
	c.closed()
	return c.Conn.Close()
}
