package testbed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"example.com/distlock/internal/harness/faultproxy"
)

// Etcd starts one etcd server (n = 1) or a cluster of n.
func (b *Bed) Etcd(ctx context.Context, n int, opts ...Option) (*Cluster, error) {
	g, err := b.etcd(ctx, n, b.options(opts))
	if err != nil {
		return nil, err
	}
	return g.cluster, nil
}

// forEtcd returns the Bed that can apply the options to etcd.
func (b *Bed) forEtcd(ctx context.Context, o options) (*Bed, error) {
	switch {
	case o.process || o.etcdProgram != "":
		return b.forProcesses(ctx, "etcd as a local process")
	case b.provider == nil && o.etcdTLS != noTLS:
		return nil, notExternal("etcd with TLS")
	}
	return b, nil
}

func (b *Bed) etcd(ctx context.Context, n int, o options) (*group, error) {
	b, err := b.forEtcd(ctx, o)
	if err != nil {
		return nil, err
	}
	probe := etcdProbe{o.etcdTLS}
	if b.provider == nil {
		g, err := b.external(ctx, kindEtcd, "DISTLOCK_TESTBED_ETCD", 1, probe.ready)
		if err != nil {
			return nil, err
		}
		g.cluster = &Cluster{servers: g.servers, leads: probe.leads}
		return g, nil
	}
	o.cut = o.cut && !b.Published()
	var e *etcdCluster
	g, err := b.start(ctx, 2*n, func(ports []int) (servers []*Server, links []io.Closer, err error) {
		e = &etcdCluster{o: o, client: ports[:n], peer: ports[n:]}
		if o.cut && n > 1 {
			links, err = e.connect()
		}
		for i := range n {
			servers = append(servers, b.etcdServer(e, i))
		}
		return servers, links, err
	})
	if err != nil {
		return nil, err
	}
	g.cluster = &Cluster{servers: g.servers, leads: probe.leads, cut: e.cut, links: e.links, cuttable: o.cut}
	if e.links != nil {
		for _, s := range g.servers {
			status, err := probe.status(ctx, s.addr)
			if err != nil {
				return nil, errors.Join(err, g.close())
			}
			e.ids = append(e.ids, status.ID)
		}
	}
	return g, nil
}

// etcdCluster contains the ports and proxies of a cluster. A member advertises one
// address to all others, so each member has one proxy for all incoming connections. The
// proxy finds out which member sends by a header in etcd's messages.
type etcdCluster struct {
	o            options
	client, peer []int
	links        []*faultproxy.Proxy // nil if the members are connected directly
	ids          []string            // of the members, as etcdSender returns them; nil without links

	mu   sync.Mutex
	cuts int
}

func (e *etcdCluster) connect() (links []io.Closer, err error) {
	for _, port := range e.peer {
		p, err := faultproxy.New(loopback(port), faultproxy.WithInspect(etcdSender))
		if err != nil {
			return links, err
		}
		e.links = append(e.links, p)
		links = append(links, p)
	}
	return links, nil
}

// etcdSender returns the ID of the member that sent data, if data contains the header.
//
// A follower forwards renewals to the leader without it. They get a tag that is never cut, or only the leader could
// renew leases during a cut. The isolated member stops forwarding them when it misses its leader.
func etcdSender(_ bool, data []byte) ([]byte, string) {
	if bytes.HasPrefix(data, []byte("POST /leases")) {
		return data, "lease"
	}
	const header = "\r\nX-Server-From: "
	_, rest, ok := bytes.Cut(data, []byte(header))
	if !ok {
		return data, ""
	}
	id, _, ok := bytes.Cut(rest, []byte("\r\n"))
	if !ok {
		return data, ""
	}
	return data, string(id)
}

// cut isolates a member in both directions. It also cuts connections whose sender is not
// known yet. That does not disturb the other members: before its first message with the
// header, a connection carries only liveness probes.
func (e *etcdCluster) cut(member int) (heal func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.cuts++
	for i, p := range e.links {
		if i == member {
			p.Cut()
			continue
		}
		p.CutTag(e.ids[member])
		p.CutTag("")
	}
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.cuts--
		for i, p := range e.links {
			if i == member {
				p.Uncut()
				continue
			}
			p.HealTag(e.ids[member])
			if e.cuts == 0 {
				p.HealTag("")
			}
		}
	}
}

func (b *Bed) etcdServer(e *etcdCluster, i int) *Server {
	name := func(i int) string { return fmt.Sprintf("m%d", i+1) }
	peerURL := func(i int) string {
		if e.links != nil {
			return "http://" + e.links[i].Addr()
		}
		return "http://" + loopback(e.peer[i])
	}
	members := make([]string, len(e.peer))
	for j := range members {
		members[j] = name(j) + "=" + peerURL(j)
	}
	identity := []string{
		"--name", name(i),
		"--initial-advertise-peer-urls", peerURL(i),
		"--initial-cluster", strings.Join(members, ","),
		"--initial-cluster-token", fmt.Sprintf("distlock-%d", e.peer[0]),
	}
	probe := etcdProbe{e.o.etcdTLS}
	args := []string{
		"--advertise-client-urls", probe.url(loopback(e.client[i])),
		"--listen-peer-urls", "http://" + loopback(e.peer[i]),
		"--log-level", "warn",
	}
	if !e.o.durable {
		args = append(args, "--unsafe-no-fsync")
	}
	args = append(args, e.o.etcdArgs...)
	s := &spec{
		kind:         kindEtcd,
		name:         fmt.Sprintf("etcd-%d", b.serial()),
		port:         e.client[i],
		program:      e.o.etcdProgram,
		etcdIdentity: identity,
		files:        func(string) map[string]string { return e.o.etcdTLS.files() },
		durable:      e.o.durable,
	}
	s.args = func(dir string) []string {
		listen := probe.url(fmt.Sprintf("%s:%d", s.listenHost(), s.port))
		return slices.Concat([]string{"--data-dir", dir + "/data", "--listen-client-urls", listen}, identity, etcdTLSArgs(e.o.etcdTLS, dir), args)
	}
	return &Server{kind: kindEtcd, addr: loopback(e.client[i]), spec: s, tls: e.o.etcdTLS, ready: probe.ready}
}

func etcdTLSArgs(m tlsMode, dir string) []string {
	if m == noTLS {
		return nil
	}
	return []string{
		"--cert-file", dir + "/" + certificateFile,
		"--key-file", dir + "/" + keyFile,
		"--trusted-ca-file", dir + "/" + authorityFile,
		"--client-cert-auth",
	}
}
