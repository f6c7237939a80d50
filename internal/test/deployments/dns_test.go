//go:build deployments

package deployments

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"

	"example.com/distlock/internal/harness/testbed"
)

// nameServer is the running name server, or nil.
var nameServer atomic.Pointer[testbed.NameServer]

// testResolver asks only that server. TestMain makes it the default, since zkbackend uses that one.
var testResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
	s := nameServer.Load()
	if s == nil {
		return nil, errors.New("no test has started a name server")
	}
	return s.Resolver().Dial(ctx, network, addr)
}}

// publish runs a name server until the end of the test. It returns a name:port that stands for all
// addrs, which must have the same port.
func publish(t testing.TB, addrs []string) string {
	var ips []string
	var port string
	for _, addr := range addrs {
		ip, p, err := net.SplitHostPort(addr)
		must(t, err)
		ips, port = append(ips, ip), p
	}
	if !nameServer.CompareAndSwap(nil, testbed.DNS(t, ips...)) {
		t.Fatal("another test runs a name server")
	}
	t.Cleanup(func() { nameServer.Store(nil) })
	return net.JoinHostPort("zookeeper.test", port)
}
