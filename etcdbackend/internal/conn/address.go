package conn

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"slices"

	"google.golang.org/grpc"

	"example.com/distlock/internal/serverurl"
)

// nextAddress returns the options with which a connection to the only endpoint begins with the next address of its name.
// gRPC's dialer always begins with the first, and waits for seconds if that is switched off, or for good if it is frozen.
func (c *Conn) nextAddress(endpoint string) []grpc.DialOption {
	hostPort, tcp := withScheme(endpoint, "")
	if !tcp || len(c.cli.Endpoints()) > 1 || proxied(hostPort) {
		return nil
	}
	return []grpc.DialOption{grpc.WithContextDialer(func(ctx context.Context, hostPort string) (conn net.Conn, err error) {
		all, turn := serverurl.Addresses(ctx, net.DefaultResolver, hostPort), c.turn.Add(1)
		first := turn % uint32(len(all))
		for _, address := range slices.Concat(all[first:], all[:first]) {
			if conn, err = new(net.Dialer).DialContext(ctx, "tcp", address); err == nil {
				break
			}
		}
		return conn, err
	})}
}

// proxied reports whether gRPC would use HTTPS_PROXY, which any other dialer turns off.
func proxied(hostPort string) bool {
	proxy, err := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: hostPort}})
	return proxy != nil || err != nil
}
