package conn

import (
	"bytes"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

// ErrReply is the error for a reply that etcd would not give, but a proxy or an interceptor
// might. The outcome of the request is unknown.
var ErrReply = errors.New("incomplete or unexpected reply")

// answers reports whether reply has the form that etcd gives to a reply to req. Protocol
// buffers decode a missing field as zero, so an empty reply would otherwise pass for an
// empty queue or a revoked lease.
func answers(req, reply any) bool {
	switch r := reply.(type) {
	case *pb.TxnResponse:
		return hasRevision(r.Header) && answersTxn(req.(*pb.TxnRequest), r)
	case *pb.RangeResponse:
		return AnswersRange(req.(*pb.RangeRequest), r)
	case *pb.LeaseGrantResponse:
		return r.ID != 0 && r.Error == "" && req.(*pb.LeaseGrantRequest).TTL <= r.TTL && r.TTL <= clientv3.MaxLeaseTTL
	case *pb.LeaseRevokeResponse:
		return hasRevision(r.Header)
	case *pb.LeaseTimeToLiveResponse:
		return r.ID == req.(*pb.LeaseTimeToLiveRequest).ID
	case *pb.AuthenticateResponse:
		return r.Token != ""
	case *pb.MemberListResponse:
		return len(r.Members) > 0
	case *pb.StatusResponse:
		return r.Version != ""
	}
	return false
}

func hasRevision(h *pb.ResponseHeader) bool { return h.GetRevision() > 0 }

func answersTxn(req *pb.TxnRequest, r *pb.TxnResponse) bool {
	if r.GetSucceeded() {
		return slices.EqualFunc(req.Success, r.Responses, answersOp)
	}
	return r != nil && len(req.Compare) > 0 && slices.EqualFunc(req.Failure, r.Responses, answersOp)
}

func answersOp(op *pb.RequestOp, r *pb.ResponseOp) bool {
	switch op := op.Request.(type) {
	case *pb.RequestOp_RequestTxn:
		return answersTxn(op.RequestTxn, r.GetResponseTxn())
	case *pb.RequestOp_RequestRange:
		return AnswersRange(op.RequestRange, r.GetResponseRange())
	case *pb.RequestOp_RequestPut:
		return hasRevision(r.GetResponsePut().GetHeader())
	case *pb.RequestOp_RequestDeleteRange:
		return hasRevision(r.GetResponseDeleteRange().GetHeader())
	}
	return false
}

// AnswersRange reports whether r is a complete reply to req, which asks for one key or for a range with an end.
func AnswersRange(req *pb.RangeRequest, r *pb.RangeResponse) bool {
	if !hasRevision(r.GetHeader()) {
		return false
	}
	matches := func(key []byte) bool {
		return bytes.Equal(key, req.Key) || bytes.Compare(req.Key, key) < 0 && bytes.Compare(key, req.RangeEnd) < 0
	}
	for _, kv := range r.Kvs {
		if kv.GetCreateRevision() <= 0 || !matches(kv.Key) {
			return false
		}
	}
	switch n := int64(len(r.Kvs)); {
	case req.MaxCreateRevision > 0: // Count includes the keys that the filter has removed
		return n <= r.Count
	case req.Limit > 0:
		return n == min(r.Count, req.Limit)
	default:
		return n == r.Count
	}
}

// FirstKey returns the first key in the result of a read, or nil if there is none.
func FirstKey(r *pb.ResponseOp) *mvccpb.KeyValue {
	if kvs := r.GetResponseRange().Kvs; len(kvs) > 0 {
		return kvs[0]
	}
	return nil
}

// A checkedStream keeps from the client library the watch replies that harm it. The library panics,
// in a goroutine where nobody can recover, on an event without a key and on a reply for a watch
// that has ended. And it deadlocks if a stream ends just after the server has refused a watch.
//
// An error ends all watches on the stream. Their waiters read the queue, and start new ones.
type checkedStream struct {
	grpc.ClientStream
	watches map[int64]bool // IDs that the server has confirmed, and not canceled
}

func (s checkedStream) RecvMsg(m any) error {
	for {
		err := s.ClientStream.RecvMsg(m)
		r, ok := m.(*pb.WatchResponse)
		switch {
		case err != nil, !ok:
			return err
		case r.Header == nil, slices.ContainsFunc(r.Events, func(e *mvccpb.Event) bool { return e.GetKv() == nil }):
			return ErrReply
		case r.Created && (r.Canceled || r.WatchId == clientv3.InvalidWatchID):
			return errWatchRefused
		case r.Created && s.watches[r.WatchId]:
			return ErrReply
		case r.Created:
			s.watches[r.WatchId] = true
			return nil
		case s.watches[r.WatchId]:
			if r.Canceled {
				delete(s.watches, r.WatchId)
			}
			return nil
		}
		r.Reset() // no watch has this ID
	}
}
