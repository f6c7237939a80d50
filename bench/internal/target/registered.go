package target

import (
	"context"
	"net"

	"example.com/distlock/driver"
	"example.com/distlock/internal/serverurl"
)

// This file is about the schemes of distlock.Register. Their protocol is unknown, and the hosts of their URLs may
// be no addresses. So a target knows only what the driver says, and what it dials.

func registered(u *serverurl.URL) *Target {
	t := &Target{Backend: u.Scheme.Name, URL: u, Durability: "persistence unknown"}
	u.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		t.dialed.Store(true)
		if tcp, ok := c.RemoteAddr().(*net.TCPAddr); network != "unix" && (!ok || !tcp.IP.IsLoopback()) {
			t.remote.Store(true)
		}
		return c, nil
	}
	return t
}

// Describe sets t.Capabilities.
func (t *Target) Describe(ctx context.Context) error {
	return t.withDriver(ctx, func(d driver.Driver) error {
		t.Capabilities = d.Capabilities()
		return nil
	})
}

// MayBeEmbedded reports whether t is a registered backend whose clients have not dialed so far.
func (t *Target) MayBeEmbedded() bool { return t.URL.Scheme.Opaque && !t.dialed.Load() }

// DialedLoopback reports whether the clients of a registered backend have dialed, and only this machine.
func (t *Target) DialedLoopback() bool { return t.dialed.Load() && !t.remote.Load() }
