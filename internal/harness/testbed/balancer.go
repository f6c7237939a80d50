package testbed

import (
	"context"
	"fmt"
	"io"
	"net"
	"os/exec"
	"strings"
	"testing"
)

// Balancer returns HAProxy in TCP mode, in front of the servers at addrs. It gives each new connection to the next
// server that accepts connections, as a frozen one still does. lines are added to its configuration, for example
// for another health check. Balancer implies [Own] and [Process].
func Balancer(t testing.TB, addrs []string, lines ...string) *Server {
	t.Helper()
	return mainBed.serve(t, "balancer", []Option{Own()}, func(ctx context.Context, b *Bed, _ options) (*group, error) {
		b, err := b.forProcesses(ctx, "HAProxy")
		if err != nil {
			return nil, err
		}
		return b.start(ctx, 1, func(ports []int) ([]*Server, []io.Closer, error) {
			addr := loopback(ports[0])
			s := &spec{
				kind: kindHAProxy,
				name: fmt.Sprintf("haproxy-%d", b.serial()),
				port: ports[0],
				files: func(string) map[string]string {
					return map[string]string{haproxyFile: haproxyConfig(addr, addrs, lines)}
				},
				args: func(dir string) []string { return []string{"-f", dir + "/" + haproxyFile} },
			}
			return []*Server{{kind: kindHAProxy, addr: addr, spec: s, ready: accepts}}, nil, nil
		})
	}).servers[0]
}

const haproxyFile = "conf/haproxy.cfg"

// haproxyConfig has the timeouts of Debian's package. Without noreuseport, two balancers could share a port.
func haproxyConfig(addr string, servers, lines []string) string {
	var c strings.Builder
	fmt.Fprintf(&c, `global
	maxconn 4096
	noreuseport
listen servers
	bind %s
	mode tcp
	balance roundrobin
	timeout connect 5s
	timeout client 50s
	timeout server 50s
`, addr)
	for _, line := range lines {
		fmt.Fprintf(&c, "\t%s\n", line)
	}
	for i, server := range servers {
		fmt.Fprintf(&c, "\tserver s%d %s check\n", i+1, server)
	}
	return c.String()
}

// Twemproxy returns twemproxy in front of the Redis server at addr. It implies [Own] and [Process].
func Twemproxy(t testing.TB, addr string) *Server {
	t.Helper()
	return mainBed.serve(t, "twemproxy", []Option{Own()}, func(ctx context.Context, b *Bed, _ options) (*group, error) {
		b, err := b.forProcesses(ctx, "twemproxy")
		if err != nil {
			return nil, err
		}
		return b.start(ctx, 2, func(ports []int) ([]*Server, []io.Closer, error) {
			const file = "conf/nutcracker.yml"
			config := fmt.Sprintf("pool:\n  listen: %s\n  redis: true\n  hash_tag: \"{}\"\n  servers:\n   - %s:1\n", loopback(ports[0]), addr)
			s := &spec{
				kind:  kindTwemproxy,
				name:  fmt.Sprintf("twemproxy-%d", b.serial()),
				port:  ports[0],
				files: func(string) map[string]string { return map[string]string{file: config} },
				args: func(dir string) []string {
					return []string{"--conf-file", dir + "/" + file, "--stats-addr", "127.0.0.1", "--stats-port", fmt.Sprint(ports[1])}
				},
			}
			return []*Server{{kind: kindTwemproxy, addr: loopback(ports[0]), spec: s, ready: accepts}}, nil, nil
		})
	}).servers[0]
}

// findProxy finds a program whose Debian package has the same name.
func findProxy(what, program string) ([]string, error) {
	for _, name := range []string{program, "/usr/sbin/" + program} { // only root has /usr/sbin in PATH
		if path, err := exec.LookPath(name); err == nil {
			return []string{path}, nil
		}
	}
	return nil, &MissingError{What: what, Why: program + " is not in PATH", Help: installAdvice(program, program)}
}

func accepts(ctx context.Context, addr string) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	return conn.Close()
}
