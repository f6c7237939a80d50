package redisconn

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/serverurl"
)

func TestDialsExplainOnlyTheLastFailure(t *testing.T) {
	dial := func(err error) error { return &net.OpError{Op: "dial", Net: "tcp", Err: err} }
	for name, next := range map[string]error{"success": nil, "timeout": dial(os.ErrDeadlineExceeded), "canceled": dial(context.Canceled)} {
		var d Dials
		dialed := d.Watch(new(serverurl.URL)).Dialed
		dialed(dial(syscall.ECONNREFUSED))
		if err := d.Explain(context.Canceled); !strings.Contains(err.Error(), "refused") || !errors.Is(err, context.Canceled) || errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("got %v, want the context's error with the text of the refusal", err)
		}
		dialed(next)
		if err := d.Explain(context.Canceled); err.Error() != context.Canceled.Error() {
			t.Errorf("after a dial with the result %s: got %v, want no refusal", name, err)
		}
	}
}

// The server takes a while for its first handshake, and answers the others at once.
func TestHandshakeOutlivesItsDial(t *testing.T) {
	web := httptest.NewTLSServer(nil) // only for its certificate
	web.Close()
	web.TLS.SessionTicketsDisabled = true // nobody would read them
	const slow = dialTimeout + handshakeGrace - time.Millisecond
	for _, test := range []struct {
		delay  time.Duration
		urgent bool
		want   int
	}{{slow, false, 1}, {slow, true, 2}, {time.Minute, false, 2}} {
		synctest.Test(t, func(t *testing.T) {
			var connections int
			var server sync.WaitGroup
			defer server.Wait()
			defer time.Sleep(handshakeGrace)
			dial := newDialer(serverurl.URL{Urgent: func() bool { return test.urgent }, Dial: func(context.Context, string, string) (net.Conn, error) {
				near, far := net.Pipe()
				connections++
				first := connections == 1
				server.Go(func() {
					if first {
						time.Sleep(test.delay)
					}
					_ = tls.Server(far, web.TLS).Handshake() // the client reports a failure
					far.Close()
				})
				return near, nil
			}}, &redis.Options{DialTimeout: dialTimeout, TLSConfig: &tls.Config{InsecureSkipVerify: true}})
			err := errors.New("not dialed")
			for i := 0; i < 5 && err != nil; i++ { // as go-redis does
				_, err = dial(t.Context(), "tcp", "server:1")
				time.Sleep(100 * time.Millisecond)
			}
			if err != nil || connections != test.want {
				t.Errorf("%+v: %d connections and the error %v", test, connections, err)
			}
		})
	}
}
