package etcdbackend

import (
	"context"
	"fmt"
	"strings"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/internal/serverurl"
)

func init() { serverurl.Register(serverurl.Scheme{Name: "etcd", Port: "2379", Open: openURL}) }

func openURL(ctx context.Context, u *serverurl.URL) (driver.Driver, error) {
	if u.Path != "" {
		return nil, fmt.Errorf("%w: server URL: nothing may follow the hosts of etcd; for a prefix, write ?prefix=name", distlock.ErrInvalid)
	}
	l, err := (&Options{Prefix: u.Prefix(defaultPrefix, "/")}).layout()
	if err != nil {
		return nil, err
	}
	c, cli, err := conn.Open(u, l.prefix)
	if err != nil {
		return nil, fmt.Errorf("etcd at %s: %w", strings.Join(u.Hosts, ","), err)
	}
	b := backendOn(c, cli, l)
	b.url, b.scoped, b.visitor = u, u.Scoped(), u.Visitor
	if err := c.TryLogin(ctx); err != nil { // now, since a slow login would use up the time of the first call
		_ = b.Close(ctx)
		return nil, err
	}
	return b, nil
}

// logIn must precede the first request of a driver from a URL, whose servers may have been down until now. A client
// that is passed to New has logged in.
func (b *backend) logIn(ctx context.Context) error {
	if b.url == nil {
		return nil
	}
	if err := b.conn.FirstLogin(ctx); err != nil {
		return b.conn.Wrap(err)
	}
	return nil
}
