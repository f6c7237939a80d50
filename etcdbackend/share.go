package etcdbackend

import (
	"context"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

// Limits of shared requests. By default, servers allow 128 operations.
const (
	maxShared         = 100
	maxSharedInFlight = 2
)

// A txn is a transaction for one lock. While requests are in flight, transactions for
// different locks are gathered, and then sent as one. The server writes them to its log
// together, which is much cheaper. With 64 goroutines, it halves the CPU time of client and server for
// each lock. A member that falls silent delays more callers, but none for more than the usual timeout.
type txn struct {
	name  string // of the lock
	req   *pb.TxnRequest
	alone bool // it is not gathered
}

type txnReply struct {
	*pb.TxnResponse
	err    error
	shared bool // the request contained several transactions
}

// share sends a transaction with retry, if possible together with those of other callers.
// If the server refuses a shared request, the reason may be one of the others. So each
// caller then sends its own transaction again, alone. It also sends repetitions alone.
//
// A caller that finds no other sends its transaction itself, which saves two switches between goroutines.
func (b *backend) share(ctx context.Context, t txn) (r txnReply, unanswered bool, err error) {
	alone := b.callers.Add(1) == 1 || t.alone
	defer b.callers.Add(-1)
	applied := false // the server may have applied the shared request
	unanswered, err = b.retry(ctx, func(ctx context.Context) error {
		if !alone {
			alone = true // only the first copy can share a request
			var sent bool
			var err error
			if r, sent, err = b.shared.Do(ctx, t); !sent {
				return notSentError{err}
			} else if err != nil {
				return err
			}
			applied = outOfSpace(r.err)
			if !r.shared || !refused(r.err) && !applied {
				return r.err
			}
		}
		r = b.sendTxn(ctx, t.req)
		return r.err
	})
	return r, unanswered || applied, err
}

// txnOptions make a request wait for a connection and accept any reply, as the client library does by
// default. Its configured limits of size do not apply.
var txnOptions = []grpc.CallOption{grpc.WaitForReady(true), grpc.MaxCallRecvMsgSize(math.MaxInt32)}

func (b *backend) sendTxn(ctx context.Context, req *pb.TxnRequest) txnReply {
	r, err := pb.NewKVClient(b.conn).Txn(ctx, req, txnOptions...)
	return txnReply{TxnResponse: r, err: clientv3.ContextError(ctx, err)}
}

// sendShared sends transactions in one request. Two transactions for the same lock are not
// sent together: the server checks all conditions before it applies the first transaction,
// so both could acquire the lock.
func (b *backend) sendShared(ctx context.Context, txns []txn) (replies []txnReply) {
	for len(txns) > 0 {
		var ops []*pb.RequestOp
		names := map[string]bool{}
		for _, t := range txns {
			if names[t.name] {
				break
			}
			names[t.name] = true
			ops = append(ops, opTxn(t.req))
		}
		txns = txns[len(ops):]
		if len(ops) == 1 {
			replies = append(replies, b.sendTxn(ctx, ops[0].GetRequestTxn()))
			continue
		}
		all := b.sendTxn(ctx, &pb.TxnRequest{Success: ops, Failure: b.quotaCheck(ops)})
		for i := range ops {
			r := txnReply{err: all.err, shared: true}
			if all.err == nil {
				r.TxnResponse = all.Responses[i].GetResponseTxn()
				r.Header = all.Header // only this header contains the revision
			}
			replies = append(replies, r)
		}
	}
	return replies
}

// quotaCheck returns the Else branch of a shared request, which is never taken. It has a put if one
// of the nested transactions has one. etcd 3.5.13 and 3.6.5 overlook nested puts when they check their
// quota, so a full database would go on growing.
func (b *backend) quotaCheck(txns []*pb.RequestOp) []*pb.RequestOp {
	isPut := func(op *pb.RequestOp) bool { return op.GetRequestPut() != nil }
	for _, txn := range txns {
		if slices.ContainsFunc(txn.GetRequestTxn().Success, isPut) {
			return []*pb.RequestOp{opPut(b.version(), layoutVersion, clientv3.NoLease)}
		}
	}
	return nil
}

// A notSentError is the error of a request that was not sent.
type notSentError struct{ error }

func (e notSentError) Unwrap() error { return e.error }
