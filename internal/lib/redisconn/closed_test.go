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

// A server at maxclients and a balancer without a server both hang up at once.
func TestRefusedHandshakeIsNotRepeated(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	expect.NoError(t, err)
	defer l.Close()
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			conn.Close()
		}
	}()
	o := &redis.Options{Addr: l.Addr().String(), TLSConfig: &tls.Config{}, MaxRetries: 1, DialerRetries: 1, DialTimeout: time.Minute}
	o.Dialer = newDialer(serverurl.URL{}, o, new(dialLimit))
	c := redis.NewClient(o)
	defer c.Close()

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
