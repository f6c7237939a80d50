package redisconn

import (
	"context"
	"errors"
	"net"
	"syscall"
	"testing"
	"time"
)

func TestConnectionEndsWithItsPrimary(t *testing.T) {
	old, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	lim, named := new(dialLimit), old.Addr().String()
	locator := newLocator(lim, new(net.Dialer).DialContext, time.Second)
	locator.failover = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return locator.connectOrRecord(ctx, network, named)
	}
	conn, err := locator.dialPrimary(t.Context(), "tcp", FailoverAddr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, ok := conn.(syscall.Conn); !ok {
		t.Error("go-redis cannot check the socket")
	}
	if _, err := conn.Write([]byte("PING\r\n")); err != nil {
		t.Fatal(err)
	}
	named = "127.0.0.1:1"
	if err := lim.locate(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Write([]byte("PING\r\n")); !errors.Is(err, errSwitched) || !Disconnected(err) {
		t.Errorf("a request to the former primary: %v", err)
	}
}
