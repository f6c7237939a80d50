package zkbackend

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"syscall"
	"testing"
)

// A closedConn is a connection that the server has closed.
type closedConn struct {
	net.Conn
	read, write error
}

func (c closedConn) Read([]byte) (int, error)    { return 0, c.read }
func (c closedConn) Write(p []byte) (int, error) { return len(p), c.write }
func (closedConn) Close() error                  { return nil }

// A server at maxClientCnxns closes a connection as soon as it has accepted it. Any call can be the first to notice.
func TestHangUpGetsTheSameAdvice(t *testing.T) {
	t.Parallel()
	failed := func(op string, err error) error { return &net.OpError{Op: op, Net: "tcp", Err: err} }
	for _, config := range []*tls.Config{nil, {MinVersion: tls.VersionTLS12}} {
		texts := map[string]bool{}
		for _, c := range []struct{ dial, write, read error }{
			{read: io.EOF},
			{read: failed("read", syscall.ECONNRESET)},
			{write: failed("write", syscall.ECONNRESET)},
			{write: failed("write", syscall.EPIPE)},
			{dial: failed("dial", syscall.ECONNRESET)},
		} {
			dial := func(context.Context, string, string) (net.Conn, error) {
				return closedConn{read: c.read, write: c.write}, c.dial
			}
			err := newTestBackend(t, &Options{Dial: dial, TLS: config}, "127.0.0.1:1").Check(soon(t))
			if !mentions(err, "maxClientCnxns") {
				t.Fatalf("%v: got %v, want the advice", c, err)
			}
			texts[err.Error()] = true
		}
		if len(texts) > 1 {
			t.Errorf("the errors differ: %v", texts)
		}
	}
}
