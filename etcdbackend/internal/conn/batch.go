package conn

import (
	"cmp"
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// maxBatchesInFlight is how many batches may be unanswered before calls gather for the next.
const maxBatchesInFlight = 2

// A call is one transaction in a batch.
type call struct {
	group string
	req   *pb.TxnRequest
}

// A result is a call's part of the reply.
type result struct {
	reply   *pb.TxnResponse
	err     error
	batched bool // the request contained other calls too
}

// BatchTxn is like Txn, but may send req in one request with the transactions of other callers. The server writes
// them to its log together, which is much cheaper. A member that falls silent delays more callers, but none for
// more than the usual timeout.
//
// The server checks all conditions of a request before it applies the first transaction. So transactions that
// could affect each other must have the same group, and then get separate requests.
//
// Only the first copy of req is batched. If the server refuses a batch, the reason may be any of its
// transactions, so each caller sends its own again.
func (c *Conn) BatchTxn(ctx context.Context, group string, req *pb.TxnRequest) (r *pb.TxnResponse, unanswered bool, err error) {
	first := true
	applied := false // the server may have applied the batch despite its error
	unanswered, err = c.retry(ctx, func(ctx context.Context) (err error) {
		if first {
			first = false
			got, sent, err := c.Batcher.Do(ctx, call{group, req})
			if !sent {
				return notSentError{err}
			}
			r, applied = got.reply, OutOfSpace(got.err)
			if again := got.batched && got.err != nil && (applied || refused(got.err)); !again {
				return cmp.Or(err, got.err)
			}
		}
		r, err = c.kv.Txn(ctx, req, kvOptions...)
		return err
	})
	return r, unanswered || applied, err
}

// sendBatch sends calls in their order. It begins a new request whenever a group comes up again.
func (c *Conn) sendBatch(ctx context.Context, calls []call) (results []result) {
	for len(calls) > 0 {
		n, groups := 0, map[string]bool{}
		for ; n < len(calls) && !groups[calls[n].group]; n++ {
			groups[calls[n].group] = true
		}
		results, calls = append(results, c.sendTogether(ctx, calls[:n])...), calls[n:]
	}
	return results
}

// sendTogether nests the transactions of calls in one.
func (c *Conn) sendTogether(ctx context.Context, calls []call) []result {
	if len(calls) == 1 {
		r, err := c.kv.Txn(ctx, calls[0].req, kvOptions...)
		return []result{{reply: r, err: err}}
	}
	req := &pb.TxnRequest{Failure: quotaCheck(calls)}
	for _, call := range calls {
		req.Success = append(req.Success, OpTxn(call.req))
	}
	r, err := c.kv.Txn(ctx, req, kvOptions...)
	results := slices.Repeat([]result{{err: err, batched: true}}, len(calls))
	for i, nested := range r.GetResponses() {
		results[i].reply = nested.GetResponseTxn()
		results[i].reply.Header = r.Header // only this header contains the revision
	}
	return results
}

// quotaCheck returns the Else branch of a batch, which is never taken. It has a put if one of the calls has one.
// etcd 3.5.13 and 3.6.5 overlook nested puts when they check their quota, so a full database would go on growing.
func quotaCheck(calls []call) Ops {
	for _, call := range calls {
		for _, op := range call.req.Success {
			if put := op.GetRequestPut(); put != nil {
				return Ops{OpPut(string(put.Key), "", clientv3.NoLease)}
			}
		}
	}
	return nil
}
