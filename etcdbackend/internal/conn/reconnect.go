package conn

import (
	"context"
	"math/rand/v2"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/connectivity"
)

// StayConnected makes the client try to connect about once a second while no member is connected. It returns
// at Close. gRPC's own pauses grow to two minutes, and go on when the servers are back. The client belongs to the
// user, and cannot be configured afterwards.
func (c *Conn) StayConnected() {
	if c.account != nil && c.account.original != c.cli {
		go stayConnected(c.open, c.account.original) // a wrapped Auth logs in there
	}
	stayConnected(c.open, c.cli)
}

func stayConnected(ctx context.Context, cli *clientv3.Client) {
	cc := cli.ActiveConnection()
	for ctx.Err() == nil {
		if state := cc.GetState(); state != connectivity.TransientFailure {
			cc.WaitForStateChange(ctx, state)
			continue
		}
		pause, cancel := context.WithTimeout(ctx, 3*time.Second/4+rand.N(time.Second/2))
		if !cc.WaitForStateChange(pause, connectivity.TransientFailure) && ctx.Err() == nil {
			resetBackoff(cli)
		}
		cancel()
	}
}

// resetBackoff ends gRPC's pauses if no member is connected.
//
// ResetConnectBackoff reads the set of connections without a lock (gRPC 1.83 to 1.86), and would crash
// while SetEndpoints changes it.
func resetBackoff(cli *clientv3.Client) {
	withFixedEndpoints(cli, func() {
		if cc := cli.ActiveConnection(); cc.GetState() == connectivity.TransientFailure {
			cc.ResetConnectBackoff()
		}
	})
}
