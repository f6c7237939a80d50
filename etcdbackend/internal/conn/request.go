package conn

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Requests are messages of the protocol, since the client library would copy each condition four times, by reflection.
type (
	// Conds are the conditions of a transaction.
	Conds = []*pb.Compare
	// Ops are the operations in a branch of a transaction.
	Ops = []*pb.RequestOp
)

// Absent is the condition that key does not exist.
func Absent(key string) *pb.Compare { return CreatedAt(key, 0) }

// CreatedAt is the condition that key has this create revision.
func CreatedAt(key string, revision int64) *pb.Compare {
	return &pb.Compare{Key: []byte(key), Target: pb.Compare_CREATE, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_CreateRevision{CreateRevision: revision}}
}

// Gone is the condition that kv has been deleted, even if its key has been put again since.
func Gone(kv *mvccpb.KeyValue) *pb.Compare {
	c := CreatedAt(string(kv.Key), kv.CreateRevision)
	c.Result = pb.Compare_NOT_EQUAL
	return c
}

// ModifiedAt is the condition that key has this modification revision, which is 0 if it does not exist.
func ModifiedAt(key string, revision int64) *pb.Compare {
	return &pb.Compare{Key: []byte(key), Target: pb.Compare_MOD, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_ModRevision{ModRevision: revision}}
}

// OnLease is the condition that key is attached to this lease.
func OnLease(key string, lease clientv3.LeaseID) *pb.Compare {
	return &pb.Compare{Key: []byte(key), Target: pb.Compare_LEASE, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_Lease{Lease: int64(lease)}}
}

// NoLeaseIn is the condition that no key in dir has a lease.
func NoLeaseIn(dir string) *pb.Compare { return NoLeaseBetween([]byte(dir), EndOf(dir)) }

// NoLeaseBetween is the condition that none of the keys from key to just before end has a lease.
func NoLeaseBetween(key, end []byte) *pb.Compare {
	return &pb.Compare{Key: key, RangeEnd: end, Target: pb.Compare_LEASE, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_Lease{}}
}

// If returns a transaction that applies ops if cond is met. Otherwise it reads the key of cond. Without that read, a
// reply that has lost all but its header would say that cond was not met.
func If(cond *pb.Compare, ops ...*pb.RequestOp) *pb.TxnRequest {
	return &pb.TxnRequest{Compare: Conds{cond}, Success: ops, Failure: Ops{OpStat(string(cond.Key))}}
}

// OpPut writes a key.
func OpPut(key, value string, lease clientv3.LeaseID) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(value), Lease: int64(lease)}}}
}

// OpTouch writes a key again, with the value and the lease that it has at the server. The key must exist.
func OpTouch(key string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), IgnoreValue: true, IgnoreLease: true}}}
}

// OpDelete deletes a key.
func OpDelete(key string) *pb.RequestOp { return OpDeleteRange(key, nil) }

// OpDeleteRange deletes the keys from key to just before end.
func OpDeleteRange(key string, end []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: end}}}
}

// OpGet reads a key.
func OpGet(key string) *pb.RequestOp { return OpRange(&pb.RangeRequest{Key: []byte(key)}) }

// OpStat reads the revisions of a key, but not its value. etcd 3.7 leaves out the lease too.
func OpStat(key string) *pb.RequestOp {
	return OpRange(&pb.RangeRequest{Key: []byte(key), KeysOnly: true})
}

// OpRange makes a read part of a transaction.
func OpRange(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

// OpTxn makes a transaction part of another.
func OpTxn(t *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: t}}
}

// Oldest reads the n keys in dir that were created first, or all if n is 0, oldest first.
func Oldest(dir string, n int64) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(dir), RangeEnd: EndOf(dir), Limit: n, SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_ASCEND}
}

// Newest reads the n keys in dir that were created last, newest first.
func Newest(dir string, n int64) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(dir), RangeEnd: EndOf(dir), Limit: n, SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_DESCEND}
}

// EndOf returns the end of the range of keys that begin with prefix.
func EndOf(prefix string) []byte { return []byte(clientv3.GetPrefixRangeEnd(prefix)) }
