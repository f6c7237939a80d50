package redisconn

import (
	"crypto/tls"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/serverurl"
	"example.com/distlock/internal/test/expect"
)

// hangUp returns an address that closes each connection at once, as a server at maxclients and a balancer without a
// server do.
func hangUp(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	expect.NoError(t, err)
	t.Cleanup(func() { l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			conn.Close()
		}
	}()
	return l.Addr().String()
}

func TestRefusedHelloIsNotRepeated(t *testing.T) {
	t.Parallel()
	c, err := NewClient(&serverurl.URL{}, hangUp(t))
	expect.NoError(t, err)
	defer c.Close()
	requests := 0
	SkipClosed(c, func() error {
		requests++
		err = c.Ping(t.Context()).Err()
		return err
	})
	if requests != 1 || !Disconnected(err) {
		t.Errorf("%d requests and the error %v, want one request on a closed connection", requests, err)
	}
}

func TestRefusedHandshakeIsNotRepeated(t *testing.T) {
	t.Parallel()
	o := &redis.Options{Addr: hangUp(t), TLSConfig: &tls.Config{}, MaxRetries: 1, DialerRetries: 1, DialTimeout: time.Minute}
	o.Dialer = newDialer(serverurl.URL{}, o, new(dialLimit))
	c := redis.NewClient(o)
	defer c.Close()

	var err error
	requests := 0
	SkipClosed(c, func() error {
		requests++
		err = c.Ping(t.Context()).Err()
		return err
	})
	if requests != 1 {
		t.Errorf("%d requests, want 1", requests)
	}
	for _, cause := range []string{"maxclients", "proxy"} {
		if err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("error is %v, want one with %q", err, cause)
		}
	}
}
