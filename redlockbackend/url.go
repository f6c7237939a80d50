package redlockbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/serverurl"
)

func init() {
	params := slices.Concat([]string{"quarantine", "node_timeout"}, redisconn.ServerParams)
	serverurl.Register(serverurl.Scheme{Name: "redlock", Port: "6379", Params: params, Open: openURL})
}

func openURL(_ context.Context, u *serverurl.URL) (driver.Driver, error) {
	b, err := backendFor(u)
	if err != nil {
		return nil, fmt.Errorf("%w: server URL: %w", distlock.ErrInvalid, err)
	}
	return b, nil
}

func backendFor(u *serverurl.URL) (b *backend, err error) {
	o := Options{Prefix: u.Prefix(defaultPrefix, ":")}
	if o.Quarantine, err = u.Duration("quarantine"); err != nil {
		return nil, err
	}
	o.NoQuarantine = o.Quarantine == 0 && u.Param("quarantine") != ""
	if o.NodeTimeout, err = u.Duration("node_timeout"); err != nil {
		return nil, err
	}
	var clients []redis.UniversalClient
	defer func() {
		if err != nil {
			_ = closeClients(clients)
		}
	}()
	dials := make([]redisconn.Dials, len(u.Hosts))
	for i, host := range u.Hosts {
		if slices.Contains(u.Hosts[:i], host) {
			return nil, fmt.Errorf("has %s twice: each node must be a separate server", host)
		}
		c, err := redisconn.NewClient(dials[i].Watch(u), host)
		if err != nil {
			return nil, err
		}
		clients = append(clients, c)
	}
	if b, err = newBackend(clients, &o); err == nil {
		b.owned, b.scoped, b.layout.Visitor, b.layout.Trial = clients, u.Scoped(), u.Visitor, u.Trial
		for i, n := range b.group.Nodes {
			n.Dials = &dials[i]
		}
	}
	return b, err
}

func closeClients(clients []redis.UniversalClient) (err error) {
	for _, c := range clients {
		err = errors.Join(err, c.Close())
	}
	return err
}
