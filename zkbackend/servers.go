package zkbackend

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"
)

// This file turns the servers that the user has listed into addresses.

// parseServers returns a "host:port" for each server, and the chroot, which may be "". The
// documentation of New describes the syntax.
func parseServers(list []string) (servers []string, chroot string, err error) {
	for i, element := range list {
		field := fmt.Sprintf("servers[%d] %q", i, shorten(element))
		if strings.Contains(element, "@") {
			field = fmt.Sprintf("servers[%d] (not shown, since it may contain a password: use Options.Auth)", i)
		}
		for entry := range strings.SplitSeq(element, ",") {
			if entry = strings.TrimSpace(entry); entry == "" {
				continue
			}
			server, path, _ := strings.Cut(entry, "/")
			server, rule := withPort(strings.TrimSpace(server))
			path = strings.TrimSuffix("/"+path, "/")
			switch {
			case strings.Contains(entry, "://"):
				return nil, "", invalid(field, "must not begin with a scheme")
			case rule != "":
				return nil, "", invalid(field, rule)
			case slices.Contains(servers, server):
				return nil, "", invalid(field, "must not list a server twice")
			case chroot != "" && path != chroot:
				return nil, "", invalid(field, fmt.Sprintf("must have the chroot %q of the server before it", shorten(chroot)))
			case path != "" && checkRoot(path) != "":
				return nil, "", invalid("the chroot in "+field, checkRoot(path))
			}
			servers, chroot = append(servers, server), path
		}
	}
	if len(servers) == 0 {
		return nil, "", invalid("servers", "must name at least one server")
	}
	return servers, chroot, nil
}

// withPort returns server as "host:port", or the rule that it breaks.
func withPort(server string) (hostPort, rule string) {
	if len(server) > 512 { // far more than DNS allows; the errors of Dial would repeat it
		return "", "must have at most 512 bytes for each server"
	}
	if !strings.Contains(server, ":") || strings.HasSuffix(server, "]") {
		server += ":2181"
	}
	host, port, err := net.SplitHostPort(server)
	if err != nil || host == "" || strings.ContainsFunc(host, unicode.IsSpace) {
		return "", "must be host or host:port, with commas between servers and brackets around an IPv6 address"
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return "", "must have a port from 1 to 65535"
	}
	return server, ""
}

// An address is a place where a server may listen.
type address struct {
	host     string // as the user has listed it; the server's certificate must match it
	hostPort string // for Dial
}

func (a address) String() string {
	if host, _, _ := net.SplitHostPort(a.hostPort); host != a.host {
		return a.host + " at " + a.hostPort
	}
	return a.hostPort
}

// lookUp returns the current addresses of all servers. A dialer that gets a name takes the
// first address that accepts a connection, and a frozen server still does that.
//
// Nothing is cached, since an old address may now belong to another ensemble. If a lookup
// fails, the name stays in the list, and the dialer tries again and reports the error.
//
// The user's Dial gets the name, since it may check a certificate against it, or resolve it differently.
// Options.TLS exists so that TLS needs no Dial.
func (b *backend) lookUp(ctx context.Context, timeout time.Duration) []address {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	found := make([][]address, len(b.servers))
	var wg sync.WaitGroup
	for i, server := range b.servers {
		host, port, _ := net.SplitHostPort(server) // parseServers has checked it
		found[i] = []address{{host, server}}
		if _, err := netip.ParseAddr(host); err == nil || b.resolver == nil {
			continue
		}
		wg.Go(func() {
			ips, err := b.resolver.LookupHost(ctx, host)
			if err != nil || len(ips) == 0 {
				return
			}
			slices.Sort(ips) // name servers shuffle them, but backend.server needs a fixed order
			found[i] = nil
			for _, ip := range ips {
				found[i] = append(found[i], address{host, net.JoinHostPort(ip, port)})
			}
		})
	}
	wg.Wait()
	// The addresses of one name may belong to one machine, so the next server is another name's.
	var all []address
	for i := range len(slices.MaxFunc(found, func(a, b []address) int { return len(a) - len(b) })) {
		for _, addrs := range found {
			if i < len(addrs) {
				all = append(all, addrs[i])
			}
		}
	}
	b.addresses.Store(uint32(len(all)))
	return all
}
