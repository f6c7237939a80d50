package testbed

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
)

// A NameServer is a DNS server on loopback. It gives every name the same IPv4 addresses, always in
// the same order.
type NameServer struct {
	conn net.PacketConn
	ips  atomic.Pointer[[]string]
}

// DNS starts a NameServer that stops at the end of the test.
func DNS(t testing.TB, ips ...string) *NameServer {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &NameServer{conn: conn}
	s.Set(ips...)
	var serving sync.WaitGroup
	serving.Go(s.serve)
	t.Cleanup(func() {
		conn.Close()
		serving.Wait()
	})
	return s
}

// Set changes the addresses.
func (s *NameServer) Set(ips ...string) { s.ips.Store(&ips) }

// Addr returns the UDP address of s.
func (s *NameServer) Addr() string { return s.conn.LocalAddr().String() }

// Resolver returns a resolver that asks only s.
func (s *NameServer) Resolver() *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "udp", s.Addr())
	}}
}

func (s *NameServer) serve() {
	for query := make([]byte, 1500); ; {
		n, from, err := s.conn.ReadFrom(query)
		if err != nil {
			return
		}
		var m dnsmessage.Message
		if m.Unpack(query[:n]) != nil || len(m.Questions) != 1 {
			continue
		}
		m.Response, m.Authoritative = true, true
		if q := m.Questions[0]; q.Type == dnsmessage.TypeA {
			for _, ip := range *s.ips.Load() {
				m.Answers = append(m.Answers, dnsmessage.Resource{
					Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class},
					Body:   &dnsmessage.AResource{A: netip.MustParseAddr(ip).As4()},
				})
			}
		}
		if reply, err := m.Pack(); err == nil {
			_, _ = s.conn.WriteTo(reply, from) // the resolver asks again
		}
	}
}
