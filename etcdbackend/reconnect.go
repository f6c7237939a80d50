package etcdbackend

import (
	"context"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
)

// reconnect makes cc try to connect about once a second while no member is connected, until ctx
// ends. gRPC's own pauses grow to two minutes, and go on when the servers are back. cc belongs to the
// user, and cannot be configured afterwards. A separate connection would not help, since logins use the
// user's.
//
// ResetConnectBackoff is experimental, and reads the set of connections without a lock (gRPC 1.83 to
// 1.85). So it must not run while a member is connected: then the client library could change the
// endpoints, with AutoSyncInterval. A program's own SetEndpoints during an outage can still hit those
// microseconds, and crash.
func reconnect(ctx context.Context, cc *grpc.ClientConn) {
	for ctx.Err() == nil {
		if state := cc.GetState(); state != connectivity.TransientFailure {
			cc.WaitForStateChange(ctx, state)
			continue
		}
		pause, cancel := context.WithTimeout(ctx, 3*time.Second/4+rand.N(time.Second/2))
		if !cc.WaitForStateChange(pause, connectivity.TransientFailure) && ctx.Err() == nil {
			cc.ResetConnectBackoff()
		}
		cancel()
	}
}
