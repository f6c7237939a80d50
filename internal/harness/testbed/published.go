package testbed

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/netip"
	"strconv"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"
)

// This file runs containers on engines that do not share 127.0.0.1 with this machine, such as Docker Desktop, Colima
// and rootless ones.
//
// The servers that start together join the network namespace of an idle container, their gateway. There they reach
// each other at 127.0.0.1, and the gateway publishes each port for clients under the same number. So all addresses are
// the same as with processes, and they outlast a server's restart. But no server can connect to this machine.

const gatewayLabel = labelKey + ".gateway"

// errPublish is usually caused by a port that another program has just taken.
var errPublish = errors.New("testbed: the container engine cannot publish the ports")

// Published reports whether clients reach the servers through the published ports of containers. Such a port accepts
// a connection even while its server is down, and then closes it. The servers cannot connect to this machine, so there
// are no proxies between them.
func (b *Bed) Published() bool {
	c, ok := b.provider.(*containers)
	return ok && c.bridge != ""
}

// listenHost returns the address at which a server listens for clients. The engine forwards a published port to the
// address that the gateway has on its network.
func (s *spec) listenHost() string {
	if s.gateway != "" {
		return "0.0.0.0"
	}
	return "127.0.0.1"
}

// usePublishedPorts creates the network of the gateways, so that other people's containers cannot reach the servers.
func (c *containers) usePublishedPorts(ctx context.Context) error {
	ctx, cancel := uninterrupted(ctx)
	defer cancel()
	made, err := c.docker.NetworkCreate(ctx, "distlock-"+rand.Text(), client.NetworkCreateOptions{Driver: "bridge", Labels: c.labels()})
	c.bridge = made.ID
	return err
}

// connect starts a gateway for a group of servers, if they need one.
func (c *containers) connect(ctx context.Context, g *group) error {
	if c.bridge == "" {
		return nil
	}
	exposed, bindings := network.PortSet{}, network.PortMap{}
	for _, s := range g.servers {
		number := strconv.Itoa(s.spec.port)
		port := network.MustParsePort(number + "/tcp")
		exposed[port] = struct{}{}
		bindings[port] = []network.PortBinding{{HostIP: netip.AddrFrom4([4]byte{127, 0, 0, 1}), HostPort: number}}
	}
	ctx, cancel := uninterrupted(ctx)
	defer cancel()
	made, err := c.docker.ContainerCreate(ctx, client.ContainerCreateOptions{
		Name: fmt.Sprintf("distlock-%d-gateway", g.servers[0].spec.port),
		Config: &container.Config{
			Image: c.images[kindRedis], Entrypoint: []string{"sleep", "infinity"}, StopTimeout: noGrace, ExposedPorts: exposed,
			Labels: map[string]string{labelKey: c.slot.dir, gatewayLabel: "true"},
		},
		HostConfig: &container.HostConfig{NetworkMode: container.NetworkMode(c.bridge), PortBindings: bindings},
	})
	if err != nil {
		return err
	}
	g.links = append(g.links, gateway{&ctr{c: c, id: made.ID}})
	for _, s := range g.servers {
		s.spec.gateway = made.ID
	}
	if _, err := c.docker.ContainerStart(ctx, made.ID, client.ContainerStartOptions{}); err != nil {
		return fmt.Errorf("%w: %w", errPublish, err)
	}
	return nil
}

type gateway struct{ *ctr }

func (g gateway) Close() error {
	ctx, cancel := uninterrupted(context.Background())
	defer cancel()
	return g.remove(ctx)
}
