package etcdbackend

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// This file has the parts of the transactions that each lock needs. They are messages of the
// protocol, since the client library would copy each condition four times, by reflection.

// absent is the condition that key does not exist.
func absent(key string) *pb.Compare {
	return &pb.Compare{Key: []byte(key), Target: pb.Compare_CREATE, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_CreateRevision{}}
}

// modifiedAt is the condition that key has this modification revision, which is 0 if it does not exist.
func modifiedAt(key string, revision int64) *pb.Compare {
	return &pb.Compare{Key: []byte(key), Target: pb.Compare_MOD, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_ModRevision{ModRevision: revision}}
}

// noContender is the condition that no key in a queue has a lease.
func noContender(dir string) *pb.Compare {
	return &pb.Compare{Key: []byte(dir), RangeEnd: endOf(dir), Target: pb.Compare_LEASE, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_Lease{}}
}

func opPut(key, value string, lease clientv3.LeaseID) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(value), Lease: int64(lease)}}}
}

func opDelete(key string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(key)}}}
}

func opGet(key string) *pb.RequestOp { return opRange(&pb.RangeRequest{Key: []byte(key)}) }

// opQueue reads the first n keys of a queue, or all if n is 0, sorted by create revision.
func opQueue(dir string, order pb.RangeRequest_SortOrder, n int64) *pb.RequestOp {
	return opRange(&pb.RangeRequest{Key: []byte(dir), RangeEnd: endOf(dir), SortTarget: pb.RangeRequest_CREATE, SortOrder: order, Limit: n})
}

func opRange(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

func opTxn(t *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: t}}
}

func endOf(prefix string) []byte { return []byte(clientv3.GetPrefixRangeEnd(prefix)) }
