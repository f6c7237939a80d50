package etcdbackend

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/internal/lib/serverurl"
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
	hosts := strings.Join(u.Hosts, ",")
	c, cli, err := conn.Open(u, l.prefix)
	if err != nil {
		return nil, fmt.Errorf("etcd at %s: %w", hosts, err)
	}
	b := backendOn(c, cli, l)
	b.url, b.scoped, b.visitor = u, u.Scoped(), u.Visitor
	if err := b.conn.FirstLogin(ctx); err != nil {
		_ = b.Close(ctx)
		err = fmt.Errorf("etcd at %s: %w", hosts, err)
		switch {
		case errors.Is(err, rpctypes.ErrAuthFailed):
			err = &driver.PermanentError{Err: err}
		case conn.Unanswered(err):
			err = fmt.Errorf("%w: %w", distlock.ErrUnavailable, err)
		}
		return nil, err
	}
	return b, nil
}
