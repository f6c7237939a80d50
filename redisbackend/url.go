package redisbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/serverurl"
)

func init() {
	params := []string{"quarantine", "replica_ack", "replica_ack_timeout"}
	serverurl.Register(serverurl.Scheme{Name: "redis", Port: "6379", Params: slices.Concat(params, redisconn.ServerParams), Open: openURL})
	serverurl.Register(serverurl.Scheme{Name: "redis+sentinel", Port: "26379", Params: slices.Concat(params, redisconn.SentinelParams), Open: openURL})
	serverurl.Register(serverurl.Scheme{Name: "redis+cluster", Port: "6379", Params: slices.Concat(params[:1], redisconn.ClusterParams), Open: openURL})
}

func openURL(_ context.Context, u *serverurl.URL) (driver.Driver, error) {
	b, err := driverFor(u)
	if err != nil {
		return nil, fmt.Errorf("%w: server URL: %w", distlock.ErrInvalid, err)
	}
	return b, nil
}

func driverFor(u *serverurl.URL) (_ *backend, err error) {
	o := Options{Prefix: u.Prefix(defaultPrefix, ":")}
	if o.Quarantine, err = u.Duration("quarantine"); err != nil {
		return nil, err
	}
	o.NoQuarantine = o.Quarantine == 0 && u.Param("quarantine") != ""
	if o.ReplicaAck.N, err = u.Count("replica_ack"); err != nil {
		return nil, err
	}
	if o.ReplicaAck.Timeout, err = u.Duration("replica_ack_timeout"); err != nil {
		return nil, err
	}
	dials := new(redisconn.Dials)
	c, locator, err := clientFor(dials.Watch(u))
	if err != nil {
		return nil, err
	}
	if single, ok := c.(*redis.Client); ok {
		redisconn.SpareStoppedPrimary(single)
	}
	b, err := newBackend(c, &o)
	if err != nil {
		c.Close()
		return nil, err
	}
	b.ownsClient, b.scoped, b.conn.Dials = true, u.Scoped(), dials
	b.conn.Locator = locator
	b.layout.Visitor, b.layout.Trial = u.Visitor, u.Trial
	if u.Scheme.Name == "redis+sentinel" {
		b.conn.Name = fmt.Sprintf("%.200q behind the Sentinels %s", u.Path, strings.Join(u.Hosts, ", "))
		b.sentinels = u
	}
	return b, nil
}

// clientFor returns the client for u. The Locator is nil unless u has Sentinels.
func clientFor(u *serverurl.URL) (redis.UniversalClient, *redisconn.Locator, error) {
	switch {
	case u.Scheme.Name == "redis+sentinel":
		return redisconn.NewSentinelClient(u)
	case u.Scheme.Name == "redis+cluster":
		c, err := redisconn.NewClusterClient(u)
		return c, nil, err
	case len(u.Hosts) > 1:
		return nil, nil, errors.New("redis takes one host; for several independent servers, use redlock, and otherwise redis+sentinel or redis+cluster")
	}
	c, err := redisconn.NewClient(u, u.Hosts[0])
	return c, nil, err
}
