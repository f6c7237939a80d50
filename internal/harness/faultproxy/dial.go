package faultproxy

import (
	"context"
	"net"
)

// NewDialer returns a proxy without a target or an address. Clients connect with [Proxy.Dial], so
// they may use TLS, and servers that they discover by themselves.
func NewDialer() *Proxy {
	return &Proxy{changed: make(chan struct{}), cutTags: make(map[string]bool), cutHosts: make(map[string]bool), conns: make(map[*conn]struct{})}
}

// Dial connects to address through the proxy. During a cut it waits, as on a real network, so a
// client that keeps reconnecting does not use up the server's connections.
func (p *Proxy) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	if err := p.awaitUncut(ctx); err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	server, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	near, far, err := socketPair()
	if err != nil {
		server.Close()
		return nil, err
	}
	p.serve(far, server)
	return dialed{near.(*net.TCPConn), server.RemoteAddr()}, nil
}

// A dialed connection gives the server as its remote address. pgx connects to that address to cancel a statement.
type dialed struct {
	*net.TCPConn
	server net.Addr
}

func (c dialed) RemoteAddr() net.Addr { return c.server }

func (p *Proxy) awaitUncut(ctx context.Context) error {
	for {
		p.mu.Lock()
		closed, cut, changed := p.closed, p.cut[requests] || p.cut[replies], p.changed
		p.mu.Unlock()
		switch {
		case closed:
			return net.ErrClosed
		case !cut:
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// socketPair returns the two ends of a TCP connection. Client libraries know its errors, but not
// those of net.Pipe.
func socketPair() (near, far net.Conn, err error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, nil, err
	}
	defer ln.Close()
	if near, err = net.Dial("tcp", ln.Addr().String()); err != nil {
		return nil, nil, err
	}
	for {
		if far, err = ln.Accept(); err != nil {
			near.Close()
			return nil, nil, err
		}
		if far.RemoteAddr().String() == near.LocalAddr().String() {
			return near, far, nil
		}
		far.Close() // another program must not reach the server through the proxy
	}
}
