//go:build linux || darwin

package testbed

import (
	"io"
	"net"
	"testing"

	"example.com/distlock/internal/harness/faultproxy"
)

func TestStartRetriesIfProxyPortIsInUse(t *testing.T) {
	SkipIfShort(t)
	b, err := Open(t.Context(), Config{Provider: "processes", Log: io.Discard})
	check(t, err)
	defer b.Close()
	tries := 0
	_, err = b.start(t.Context(), 2, func(ports []int) ([]*Server, []io.Closer, error) {
		if tries++; tries == 1 {
			rival, err := net.Listen("tcp", loopback(ports[0]))
			check(t, err)
			t.Cleanup(func() { rival.Close() })
		}
		p, err := faultproxy.Listen(loopback(ports[0]), loopback(ports[1]))
		if err != nil {
			return nil, nil, err
		}
		return nil, []io.Closer{p}, nil
	})
	if err != nil || tries < 2 {
		t.Errorf("got %v after %d tries, want success with another port", err, tries)
	}
}
