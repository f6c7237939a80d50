package conn

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"slices"

	"google.golang.org/grpc"
)

// nextAddress returns the options with which a connection to the only endpoint begins with the next address of its name.
// gRPC's dialer always begins with the first, and waits for seconds if that is switched off, or for good if it is frozen.
func (c *Conn) nextAddress(endpoint string) []grpc.DialOption {
	hostPort, tcp := withScheme(endpoint, "")
	if !tcp || len(c.cli.Endpoints()) > 1 || proxied(hostPort) {
		return nil
	}
	return []grpc.DialOption{grpc.WithContextDialer(func(ctx context.Context, hostPort string) (conn net.Conn, err error) {
		all, turn := addresses(ctx, hostPort), c.turn.Add(1)
		first := turn % uint32(len(all))
		for _, address := range slices.Concat(all[first:], all[:first]) {
			if conn, err = new(net.Dialer).DialContext(ctx, "tcp", address); err == nil {
				break
			}
		}
		return conn, err
	})}
}

// addresses returns the addresses of a name, sorted, since a name server may shuffle them. If it finds none, it
// returns hostPort, and leaves the error to the dialer.
func addresses(ctx context.Context, hostPort string) (all []string) {
	host, port, _ := net.SplitHostPort(hostPort)
	ips, _ := net.DefaultResolver.LookupHost(ctx, host)
	if len(ips) == 0 {
		return []string{hostPort}
	}
	for _, ip := range slices.Sorted(slices.Values(ips)) {
		all = append(all, net.JoinHostPort(ip, port))
	}
	return all
}

// proxied reports whether gRPC would use HTTPS_PROXY, which any other dialer turns off.
func proxied(hostPort string) bool {
	proxy, err := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: hostPort}})
	return proxy != nil || err != nil
}
