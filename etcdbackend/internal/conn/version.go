package conn

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/status"
)

// A Version is the version of a server, such as "3.6.0-rc.1".
type Version string

// Known reports whether v begins with three numbers.
func (v Version) Known() bool { return v.Before(math.MaxInt, 0, 0) }

// Before reports whether v is known, and older than the given version.
func (v Version) Before(major, minor, patch int) bool {
	var n [3]int
	_, err := fmt.Sscanf(string(v), "%d.%d.%d", &n[0], &n[1], &n[2])
	return err == nil && slices.Compare(n[:], []int{major, minor, patch}) < 0
}

// TooOld reports whether a leader whose disk hangs may renew leases that the next leader has revoked.
func (v Version) TooOld() bool { return v.Before(3, 5, 13) }

// Version returns the version of one member, or "" if it tells only root. Such a server is not TooOld.
func (c *Conn) Version(ctx context.Context) (v Version, err error) {
	err = c.retry(ctx, func(ctx context.Context) error {
		r, err := pb.NewMaintenanceClient(c.transport).Status(ctx, &pb.StatusRequest{})
		if errors.Is(rpctypes.Error(err), rpctypes.ErrPermissionDenied) ||
			status.Convert(err).Message() == "auth: permission denied" { // the server's own error, if it was not converted for gRPC
			return nil
		}
		v = Version(r.GetVersion())
		return err
	})
	return v, err
}
