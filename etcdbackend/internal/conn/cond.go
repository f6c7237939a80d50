package conn

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// Met reports whether all conds are met. It asks through the leader, and needs far fewer bytes than a read of their
// keys. Like Do, it uses several transactions if one is not enough, so the conditions may be met at different times.
func (c *Conn) Met(ctx context.Context, conds ...*pb.Compare) (bool, error) {
	for n := MaxOps; len(conds) > 0; {
		n = min(n, len(conds))
		// Without a read in one of the branches, the member would answer from its own data.
		txn := &pb.TxnRequest{Compare: conds[:n], Failure: Ops{OpStat(c.prefix)}}
		switch r, _, err := c.Txn(ctx, txn); {
		case n > 1 && errors.Is(err, rpctypes.ErrTooManyOps):
			n /= 2
		case err != nil || !r.Succeeded:
			return false, err
		default:
			conds = conds[n:]
		}
	}
	return true, nil
}

// OpTouch writes a key again, with the value and the lease that it has at the server. The key must exist.
func OpTouch(key string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), IgnoreValue: true, IgnoreLease: true}}}
}
