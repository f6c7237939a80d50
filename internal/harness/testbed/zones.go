package testbed

import (
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"testing"

	"example.com/distlock/internal/harness/faultproxy"
)

// A redisHost is the loopback address at which one Redis server or Sentinel listens, and from which it
// connects. Redis servers tell each other their addresses, so they cannot have a proxy for each pair.
// Instead, proxies take the server's ports on 127.0.0.1, and recognize the sender by its address.
type redisHost struct {
	ip      string
	proxies []*faultproxy.Proxy
}

// onOwnHosts completes a plan for Bed.start. With the option Zones, it gives each server a redisHost.
// busPorts has a second port for each server of a Cluster.
func onOwnHosts(servers []*Server, o options, busPorts ...int) (_ []*Server, links []io.Closer, _ error) {
	if !o.zones {
		return servers, nil, nil
	}
	for i, s := range servers {
		s.host = &redisHost{ip: fmt.Sprint("127.0.0.", i+2)}
		args, ports := s.spec.args, []int{s.spec.port}
		s.spec.args = func(dir string) []string {
			return append(args(dir), "--bind", s.host.ip, "--bind-source-addr", s.host.ip) // the last --bind counts
		}
		if busPorts != nil {
			ports = append(ports, busPorts[i])
		}
		for _, port := range ports {
			p, err := faultproxy.Listen(loopback(port), net.JoinHostPort(s.host.ip, strconv.Itoa(port)))
			if err != nil {
				return nil, links, err
			}
			s.host.proxies, links = append(s.host.proxies, p), append(links, p)
		}
	}
	return servers, links, nil
}

func cutZone(t testing.TB, all, zone []*Server) (heal func()) {
	t.Helper()
	if all[0].host == nil {
		t.Fatal("testbed: there are no proxies between the servers; use the option testbed.Zones()")
	}
	across := func(change func(p *faultproxy.Proxy, sender string)) {
		for _, from := range all {
			for _, to := range all {
				if slices.Contains(zone, from) == slices.Contains(zone, to) {
					continue
				}
				for _, p := range to.host.proxies {
					change(p, from.host.ip)
				}
			}
		}
	}
	across((*faultproxy.Proxy).CutHost)
	return func() {
		// The proxies have accepted connections that a real network would never have made. Their outdated
		// messages must not arrive.
		across((*faultproxy.Proxy).ResetHost)
		across((*faultproxy.Proxy).HealHost)
	}
}
