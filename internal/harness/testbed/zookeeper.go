package testbed

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"runtime"
	"strings"
	"time"

	"example.com/distlock/internal/harness/faultproxy"
)

// ZooKeeper starts one ZooKeeper server (n = 1) or an ensemble of n.
func (b *Bed) ZooKeeper(ctx context.Context, n int, opts ...Option) (*Cluster, error) {
	g, err := b.zooKeeper(ctx, n, b.options(opts))
	if err != nil {
		return nil, err
	}
	return g.cluster, nil
}

// forZooKeeper returns the Bed that can apply the options to ZooKeeper.
func (b *Bed) forZooKeeper(ctx context.Context, o options) (*Bed, error) {
	switch {
	case o.zkOnePort && runtime.GOOS != "linux":
		return nil, fmt.Errorf("testbed: ZooKeeper on one port has addresses such as 127.0.0.2, %w", errNeedsLinux)
	// The image lacks the jars for TLS. In a container, root would own the directory of a snapshot,
	// and the server could not write there.
	case o.process || o.zkClassPath != "" || o.zkTLS != noTLS || o.zkSnapshot != "",
		b.Published() && (o.zkOnePort || o.ownClock):
		return b.forProcesses(ctx, "ZooKeeper as a local process")
	case b.cfg.Provider == "auto" && b.name != "processes" && os.Getenv(zooKeeperClassPathVar) != "":
		return nil, fmt.Errorf("testbed: containers would ignore %s; set DISTLOCK_TESTBED to processes or containers", zooKeeperClassPathVar)
	case b.provider == nil && (o.zkSample || o.zkOnePort):
		return nil, notExternal("ZooKeeper with chosen settings")
	}
	return b, nil
}

func (b *Bed) zooKeeper(ctx context.Context, n int, o options) (*group, error) {
	b, err := b.forZooKeeper(ctx, o)
	if err != nil {
		return nil, err
	}
	if b.provider == nil {
		g, err := b.external(ctx, kindZooKeeper, "DISTLOCK_TESTBED_ZOOKEEPER", 1, zooKeeperProbe{}.ready)
		if err != nil {
			return nil, err
		}
		g.cluster = &Cluster{servers: g.servers, leads: zooKeeperProbe{}.leads}
		return g, nil
	}
	o.cut = o.cut && !b.Published()
	var ens *zkEnsemble
	g, err := b.start(ctx, 3*n, func(ports []int) (servers []*Server, links []io.Closer, err error) {
		ens = &zkEnsemble{n: n, o: o, client: ports[:n], quorum: ports[n : 2*n], election: ports[2*n:]}
		if o.cut && n > 1 {
			links, err = ens.connect()
		}
		for i := range n {
			servers = append(servers, b.zooKeeperServer(ens, i))
		}
		return servers, links, err
	})
	if err != nil {
		return nil, err
	}
	g.cluster = &Cluster{servers: g.servers, leads: zooKeeperProbe{o.zkTLS}.leads, cut: ens.cut, cuttable: o.cut}
	for _, p := range ens.pairs {
		g.cluster.links = append(g.cluster.links, p.quorum, p.election)
	}
	return g, nil
}

// zkEnsemble contains the ports and proxies of an ensemble. Each member has its own
// configuration with the addresses of the others. So two members can reach the same
// server at different addresses, and every ordered pair of members gets its own proxies.
type zkEnsemble struct {
	n                        int
	o                        options
	client, quorum, election []int

	pairs map[[2]int]zkPair // by the indexes of sender and receiver; nil if the members are connected directly
}

type zkPair struct{ quorum, election *faultproxy.Proxy }

func (e *zkEnsemble) connect() (links []io.Closer, err error) {
	e.pairs = make(map[[2]int]zkPair)
	for to := range e.n {
		for from := range e.n {
			if from == to {
				continue
			}
			q, err := faultproxy.New(loopback(e.quorum[to]))
			if err != nil {
				return links, err
			}
			links = append(links, q)
			// When a member connects to another one for the election, it sends the address
			// at which it listens. Replace this address: connections to it would bypass the
			// proxies.
			el, err := faultproxy.New(loopback(e.election[to]), faultproxy.WithInspect(
				func(first bool, data []byte) ([]byte, string) {
					if first {
						data = zkReplaceElectionAddr(data, e.pairs[[2]int{to, from}].election.Addr())
					}
					return data, ""
				}))
			if err != nil {
				return links, err
			}
			links = append(links, el)
			e.pairs[[2]int{from, to}] = zkPair{q, el}
		}
	}
	return links, nil
}

// zkReplaceElectionAddr replaces the address in the first message of an election
// connection. The message consists of protocol version and server ID (8 bytes each),
// length (4 bytes) and address.
func zkReplaceElectionAddr(data []byte, addr string) []byte {
	const head = 8 + 8 + 4
	if len(data) < head {
		return data
	}
	end := head + int(binary.BigEndian.Uint32(data[16:head]))
	if len(data) < end {
		return data
	}
	out := append([]byte(nil), data[:16]...)
	out = binary.BigEndian.AppendUint32(out, uint32(len(addr)))
	out = append(out, addr...)
	return append(out, data[end:]...)
}

func (e *zkEnsemble) each(member int, f func(*faultproxy.Proxy)) {
	for pair, p := range e.pairs {
		if pair[0] == member || pair[1] == member {
			f(p.quorum)
			f(p.election)
		}
	}
}

func (e *zkEnsemble) cut(member int) (heal func()) {
	e.each(member, (*faultproxy.Proxy).Cut)
	return func() { e.each(member, (*faultproxy.Proxy).Uncut) }
}

// clientAddr returns where a member listens for clients.
func (e *zkEnsemble) clientAddr(i int) netip.AddrPort {
	host, port := byte(1), e.client[i]
	if e.o.zkOnePort {
		host, port = byte(i+1), e.client[0]
	}
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, host}), uint16(port))
}

// conf returns the configuration file of one member. host is its spec.listenHost.
func (e *zkEnsemble) conf(i int, dir, host string) string {
	var c strings.Builder
	data := dir + "/data"
	if dir == "" {
		// In a container, this is the working directory. ZooKeeper looks up the path of its log for
		// each write, which is slow if the path crosses a root file system in user space.
		data = "./." // ZooKeeper 3.8 fails on a path of one character
	}
	fmt.Fprintf(&c, "dataDir=%s\n", data)
	addr := e.clientAddr(i)
	if e.o.zkOnePort {
		host = addr.Addr().String()
	}
	if e.o.zkTLS == noTLS {
		fmt.Fprintf(&c, "clientPort=%d\nclientPortAddress=%s\n", addr.Port(), host)
	} else {
		fmt.Fprintf(&c, "secureClientPort=%d\nsecureClientPortAddress=%s\n", addr.Port(), host)
		c.WriteString("serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n")
		if e.o.zkTLS == serverTLS {
			c.WriteString("ssl.clientAuth=none\n")
		}
		fmt.Fprintf(&c, "ssl.keyStore.location=%s/%s\nssl.trustStore.location=%[1]s/%[3]s\n", dir, keyStoreFile, authorityFile)
	}
	fmt.Fprintf(&c, "tickTime=%d\n", e.o.tick/time.Millisecond)
	if e.o.zkSample {
		c.WriteString("initLimit=10\nsyncLimit=5\nadmin.enableServer=false\n")
	} else {
		c.WriteString("initLimit=8\nsyncLimit=4\nmaxClientCnxns=0\nadmin.enableServer=false\n")
		c.WriteString("4lw.commands.whitelist=*\npreAllocSize=1024\n")
	}
	if !e.o.durable {
		c.WriteString("forceSync=no\n")
	}
	if e.n == 1 {
		return c.String()
	}
	if !e.o.zkSample {
		// By default, an isolated member asks for a new election only once a minute, and
		// waits 5 s for each connection.
		c.WriteString("fastleader.maxNotificationInterval=1000\ncnxTimeout=1000\n")
	}
	for j := range e.n {
		quorum, election := loopback(e.quorum[j]), fmt.Sprint(e.election[j])
		if p, ok := e.pairs[[2]int{i, j}]; ok {
			quorum = p.quorum.Addr()
			_, election, _ = net.SplitHostPort(p.election.Addr()) // cannot fail: the address comes from a listener
		}
		fmt.Fprintf(&c, "server.%d=%s:%s\n", j+1, quorum, election)
	}
	return c.String()
}

// Apache's releases log with Logback, which writes each request unless it finds a configuration.
const (
	logbackFile   = "conf/logback.xml"
	logbackConfig = `<configuration>
	<appender name="console" class="ch.qos.logback.core.ConsoleAppender">
		<encoder><pattern>%d %level %logger{0} %msg%n</pattern></encoder>
	</appender>
	<root level="WARN"><appender-ref ref="console"/></root>
</configuration>
`
)

func (b *Bed) zooKeeperServer(e *zkEnsemble, i int) *Server {
	jvm := "-Xmx192m -XX:+UseSerialGC -XX:-UsePerfData -Xshare:auto"
	if !e.o.durable || e.o.quickJIT {
		jvm += " -XX:TieredStopAtLevel=1" // starts faster, but reaches a lower peak performance
	}
	if e.o.zkCheck > 0 {
		jvm += fmt.Sprintf(" -Dznode.container.checkIntervalMs=%d", e.o.zkCheck.Milliseconds())
	}
	s := &spec{
		kind:      kindZooKeeper,
		name:      fmt.Sprintf("zookeeper-%d", b.serial()),
		port:      e.client[i],
		jvm:       jvm,
		classPath: e.o.zkClassPath,
		ownClock:  e.o.ownClock,
		durable:   e.o.durable,
		args:      func(dir string) []string { return []string{dir + "/conf/zoo.cfg"} },
	}
	s.files = func(dir string) map[string]string {
		files := e.o.zkTLS.files()
		files["conf/zoo.cfg"] = e.conf(i, dir, s.listenHost()) + strings.Join(e.o.zkConfig, "\n")
		files[logbackFile] = logbackConfig
		files["data/myid"] = fmt.Sprintln(i + 1)
		if e.o.zkSnapshot != "" {
			files["data/version-2/snapshot.0"] = e.o.zkSnapshot
		}
		return files
	}
	return &Server{kind: kindZooKeeper, addr: e.clientAddr(i).String(), spec: s, tls: e.o.zkTLS, ready: zooKeeperProbe{e.o.zkTLS}.ready}
}
