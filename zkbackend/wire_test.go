package zkbackend

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
)

// A slowLink receives at most 100 kB a second.
type slowLink struct{ net.Conn }

func (c slowLink) Read(p []byte) (int, error) {
	time.Sleep(10 * time.Millisecond)
	return c.Conn.Read(p[:min(len(p), 1000)])
}

// A holder lists its directory on each new connection. If a long list ended them all, the session would expire.
func TestLongReplyKeepsConnection(t *testing.T) {
	t.Parallel()
	root, addr := testRoot(t), single(t)
	s := newSessionWith(t, &Options{Root: root, Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, addr)
		return slowLink{c}, err
	}}, addr)
	const size = 150_000
	if _, err := admin(t, addr).Create(root+"/long", make([]byte, size), zk.FlagEphemeral, zk.WorldACL(zk.PermAll)); err != nil {
		t.Fatal(err)
	}
	if data, _, err := s.testConn().get(root + "/long"); err != nil || len(data) != size {
		t.Errorf("got %d of %d bytes: %v", len(data), size, err)
	}
}
