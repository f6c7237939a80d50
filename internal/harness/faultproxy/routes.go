package faultproxy

import (
	"context"
	"net"
)

// Routes has the address of a proxy for the address of each server. Sentinels and Clusters tell
// clients the real addresses, so only a dialer can put the proxies in.
type Routes map[string]string

// Dial connects to the proxy of the server at address, which must have one.
func (r Routes) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	proxy, ok := r[address]
	if !ok {
		return nil, &net.AddrError{Err: "no route to this server", Addr: address}
	}
	server, err := net.ResolveTCPAddr(network, address)
	if err != nil {
		return nil, err
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", proxy)
	if err != nil {
		return nil, err
	}
	return routedConn{conn.(*net.TCPConn), server}, nil
}

// routedConn hides the proxy. With Sentinel, go-redis closes connections whose remote address is
// not that of the primary.
type routedConn struct {
	*net.TCPConn
	server net.Addr
}

func (c routedConn) RemoteAddr() net.Addr { return c.server }
