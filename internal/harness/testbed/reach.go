package testbed

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"
)

// This file finds out how containers can be reached.

const networkVar = "DISTLOCK_TESTBED_NETWORK"

// The times in which a server that listens in a container must respond. An engine in a virtual machine
// may look for new published ports only every few seconds.
const (
	reachTimeout   = 3 * time.Second
	publishTimeout = 15 * time.Second
)

// chooseNetwork prefers the host's network, where requests pass no forwarder and servers can reach fault proxies.
func (c *containers) chooseNetwork(ctx context.Context, cfg Config) error {
	if cfg.network != "published" {
		err := c.probe(ctx)
		if _, unreachable := errors.AsType[*MissingError](err); !unreachable || cfg.network == "host" {
			return err
		}
	}
	// Neither way works from within a container that has only the engine's socket.
	return unlessFailedLately(ctx, cfg, "ports-cannot-be-reached", errUnreachable, func() error {
		if err := c.usePublishedPorts(ctx); err != nil {
			return err
		}
		return c.probe(ctx)
	})
}

var errUnreachable = &MissingError{What: "containers", Why: "containers could not be reached at 127.0.0.1 a short while ago"}

// probe starts a server in a container, and returns a *MissingError if it cannot be reached at 127.0.0.1. For Docker
// Desktop, Colima and rootless engines, the "host" may be a virtual machine or another network namespace.
func (c *containers) probe(ctx context.Context) (err error) {
	port, err := c.slot.port()
	if err != nil {
		return err
	}
	defer c.slot.free(port)
	s := newRedisServer("probe", port, options{})
	g := &group{servers: []*Server{s}}
	defer func() { err = errors.Join(err, g.remove()) }()
	if err := g.launch(ctx, c); err != nil {
		return err
	}

	// Only the log tells a server that is slow to start from one that cannot be reached.
	s.ready = func(ctx context.Context, _ string) error {
		if !strings.Contains(s.inst.logs(ctx), "Ready to accept connections") {
			return redisReady(ctx, s.addr)
		}
		return nil
	}
	if err := s.waitReady(ctx); err != nil {
		return err
	}
	s.ready = redisReady
	limit, missing := reachTimeout, &MissingError{
		What: "containers", Why: "containers cannot be reached at 127.0.0.1 on the host's network", Help: "unset " + networkVar,
	}
	if c.bridge != "" {
		limit, missing.Why, missing.Help = publishTimeout, "published ports cannot be reached at 127.0.0.1", "use an engine on this machine"
	}
	soon, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err = s.waitReady(soon); err == nil && c.bridge == "" {
		missing.Why = "containers cannot reach this machine at 127.0.0.1"
		err = callBack(ctx, s.addr)
	}
	if err == nil || ctx.Err() != nil {
		return err
	}
	return missing
}

// callBack checks that the Redis server at addr can connect to this process, as servers do to fault
// proxies. It makes the server a replica.
func callBack(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = ln.Close() })
	if err := tell(ctx, addr, fmt.Sprintf("REPLICAOF 127.0.0.1 %d\r\n", ln.Addr().(*net.TCPAddr).Port)); err != nil {
		return err
	}
	conn, err := ln.Accept()
	if err != nil {
		return err
	}
	return conn.Close()
}
