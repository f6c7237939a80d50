package testbed

import (
	"context"
	"errors"
	"strings"
	"testing"
)

// zooKeeperProbe asks ZooKeeper for its state with srvr, the only command that is allowed by default.
type zooKeeperProbe struct{ tls tlsMode }

// field returns one value of the reply. A server without a quorum has none.
func (p zooKeeperProbe) field(ctx context.Context, addr, name string) (string, error) {
	reply, err := askAll(ctx, p.tls, addr, "srvr", func(string) bool { return false })
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(reply) {
		if value, ok := strings.CutPrefix(line, name+": "); ok {
			return strings.TrimSpace(value), nil
		}
	}
	return "", errors.New(strings.TrimSpace(reply))
}

func (p zooKeeperProbe) ready(ctx context.Context, addr string) error {
	_, err := p.field(ctx, addr, "Mode")
	return err
}

func (p zooKeeperProbe) leads(ctx context.Context, addr string) (bool, error) {
	mode, err := p.field(ctx, addr, "Mode")
	return mode == "leader" || mode == "standalone", err
}

// ZooKeeperVersion returns the name and the version of a server, such as "ZooKeeper 3.8.0".
func (s *Server) ZooKeeperVersion(t testing.TB) string {
	t.Helper()
	build, err := zooKeeperProbe{s.tls}.field(t.Context(), s.addr, "Zookeeper version")
	check(t, err)
	version, _, _ := strings.Cut(build, "-")
	return "ZooKeeper " + version
}
