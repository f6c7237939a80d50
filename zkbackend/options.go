package zkbackend

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/go-zookeeper/zk"

	"example.com/distlock"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/zkbackend/internal/conn"
)

// Options configures the backend. A nil *Options and zero fields mean the defaults.
type Options struct {
	// Root is the path of the node under which distlock keeps everything. It is created
	// if it does not exist. All contenders for a lock must use the same Root. Default:
	// "/distlock".
	Root string

	// Auth contains the client's credentials. To add them to running clients, follow the steps in
	// docs/deploying/zookeeper.md. Default: none.
	Auth []Auth

	// ACL is set on every node that the client creates. It must allow all contenders to
	// read, write, create and delete. Default: zk.WorldACL(zk.PermAll), or
	// zk.AuthACL(zk.PermAll) if Auth is set, which gives access only to that identity.
	// Then others may still list the parents of Root that the client creates, and create nodes
	// in them, if they may do so in the node above.
	ACL []zk.ACL

	// TLS makes the client use TLS. If its ServerName is empty, a server's certificate must
	// match the host as it was passed to New. Default: no TLS.
	TLS *tls.Config

	// Dial opens a connection to a server, for instance through a proxy. It gets each
	// "host:port" as it was passed to New, and resolves names itself. So a name counts as one
	// server, however many addresses it has: list the servers one by one. Default: look up
	// names with net.DefaultResolver, and connect to each address with a zero net.Dialer.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// Auth is one credential. Its fields are the arguments of zk.Conn.AddAuth.
type Auth struct {
	Scheme      string // such as "digest"
	Credentials []byte // such as "user:password"
}

const (
	defaultRoot = "/distlock"

	// defaultTTL is the most that servers with the usual settings grant. It outlasts their frozen leader.
	defaultTTL = 40 * time.Second
)

// New returns a Client for a ZooKeeper ensemble. New does not connect to the servers: the
// first lock does. If an argument is invalid, the error matches distlock.ErrInvalid.
//
// Each element of servers is a "host:port", or several with commas between them, as in the
// connect strings of other ZooKeeper clients. The default port is 2181. The last server, or
// each one, may end with a chroot, which is put in front of Options.Root. So with
// "zk-1,zk-2,zk-3/app", the locks are under /app/distlock.
//
// A DNS name may have the addresses of several servers, unless Options.Dial is set. The Client
// looks it up again each time it connects.
//
// distlock.WithTTL requests the session timeout, which is 40 s without it. The servers may grant a different
// one: by default, between 2 and 20 ticks. Each Client has its own sessions, so create one and share it.
func New(servers []string, o *Options, opts ...distlock.Option) (*distlock.Client, error) {
	d, err := newBackend(servers, o)
	if err != nil {
		return nil, err
	}
	return distlock.New(d, append([]distlock.Option{distlock.WithTTL(defaultTTL)}, opts...)...)
}

func newBackend(list []string, opts *Options) (*backend, error) {
	o := *cmp.Or(opts, &Options{})
	servers, chroot, err := parseServers(list)
	if err != nil {
		return nil, err
	}
	o.Root = cmp.Or(o.Root, defaultRoot)
	if chroot != "" && o.Root[0] == '/' { // checkRoot refuses any other Root
		o.Root = chroot + strings.TrimSuffix(o.Root, "/")
	}
	if rule := checkRoot(o.Root); rule != "" {
		return nil, invalid(fmt.Sprintf("Options.Root %q", conn.Shorten(o.Root)), rule)
	}
	config := conn.Config{Servers: servers, First: uint32(rand.Int32()), Dial: o.Dial, TLS: o.TLS.Clone}
	if o.Dial == nil { // the user's Dial gets the names, since it may check a certificate against them
		config.Dial, config.Resolver = new(net.Dialer).DialContext, net.DefaultResolver
	}
	for i, a := range o.Auth {
		if a.Scheme == "" {
			return nil, invalid(fmt.Sprintf("Options.Auth[%d].Scheme", i), "must not be empty")
		}
		config.Auth = append(config.Auth, conn.Auth(a))
	}
	b := &backend{ensemble: conn.NewEnsemble(config), tree: newTree(o), warn: func(error) {}}
	b.inspector = inspector{maxIdle: 10 * time.Second, openings: task.Shared[*session]{PauseUntil: nextOpening, Go: b.ensemble.Go}}
	b.sweeper = sweeper{sweepRules: defaultSweepRules, sweeps: task.Shared[struct{}]{Go: b.ensemble.Go}}
	return b, nil
}

// parseServers returns a "host:port" for each server, and the chroot, which may be "". The
// documentation of New describes the syntax.
func parseServers(list []string) (servers []string, chroot string, err error) {
	for i, element := range list {
		field := fmt.Sprintf("servers[%d] %q", i, conn.Shorten(element))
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
				return nil, "", invalid(field, fmt.Sprintf("must have the chroot %q of the server before it", conn.Shorten(chroot)))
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

func invalid(field, rule string) error {
	return fmt.Errorf("%w: zkbackend: %s %s", distlock.ErrInvalid, field, rule)
}
