package target

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/results"
	"example.com/distlock/internal/serverurl"
)

// HideLoopback makes the clients of new Redis servers behave as in production. If they saw a loopback address, some
// pauses would be shorter.
//
// It takes the first lock before that, since a new server elsewhere grants none for 30 s.
func (t *Target) HideLoopback(ctx context.Context) error {
	if !results.OnRedis(t.Backend) {
		return nil
	}
	c, err := t.Dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	lk, err := c.Lock(ctx, "first", distlock.WithWait(time.Minute))
	if err != nil {
		return fmt.Errorf("first lock: %w", err)
	}
	t.hidden = true
	return lk.Unlock()
}

// disguise returns an address that stands for one on loopback. It is reserved for documentation, so never dial it.
// With a name, each new client of go-redis would wait for a DNS lookup.
func disguise(addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return net.JoinHostPort("192.0.2.1", port)
}

// clientURL returns the URL that the clients of t get.
func (t *Target) clientURL() *serverurl.URL {
	if !t.hidden {
		return t.URL
	}
	u := *t.URL
	u.Hosts = nil
	for _, addr := range t.URL.Hosts {
		u.Hosts = append(u.Hosts, disguise(addr))
	}
	u.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		return t.URL.Dial(ctx, network, t.URL.Hosts[slices.Index(u.Hosts, addr)])
	}
	return &u
}
