package conn

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// maxBatchesInFlight is how many batches may be unanswered before calls gather for the next.
const maxBatchesInFlight = 2

// A call is one transaction in a batch.
type call struct {
	group string
	req   *pb.TxnRequest
	extra *atomic.Bool // set if its batch has needed another request for it
}

// A result is a call's part of the reply.
type result struct {
	reply   *pb.TxnResponse
	err     error
	batched bool // the request contained other calls too
}

// BatchTxn is like Txn, but may send req in one request with the transactions of other callers. The server writes
// them to its log together, which is much cheaper. A member that falls silent delays more callers, but none for
// more than the usual timeout. If late is not nil, it keeps the request going after ctx has ended.
//
// The server checks all conditions of a request before it applies the first transaction. So transactions that
// could affect each other must have the same group, and then get separate requests. Without a group, req is sent alone.
//
// Repeats are batched too. But if the server refuses a batch for what may be the fault of one transaction, each
// caller sends its own from then on. So does one that has needed an extra request, since a batch waits for all of its
// requests, and one of many would again meet a silent member.
func (c *Conn) BatchTxn(ctx context.Context, group string, req *pb.TxnRequest, late *Straggler) (_ *pb.TxnResponse, unanswered bool, err error) {
	var r *pb.TxnResponse
	alone, extra := group == "", new(atomic.Bool)
	applied := false // the server may have applied the batch despite its error
	unanswered, err = c.retryWith(ctx, late, func(ctx context.Context) (err error) {
		if !alone && !extra.Load() {
			got, sent, err := c.Batcher.Do(ctx, call{group, req, extra})
			if !sent {
				return notSentError{err}
			}
			r, applied = got.reply, OutOfSpace(got.err)
			rejected := got.err != nil && refused(got.err) && !declined(got.err) && !c.transport.needsLogin(got.err)
			if alone = got.batched && (applied || rejected); !alone {
				return cmp.Or(err, got.err)
			}
		}
		r, err = c.kv.Txn(ctx, req, kvOptions...)
		return err
	})
	if err != nil {
		return nil, unanswered || applied, err // if unanswered, a Straggler may still write r and applied
	}
	c.term.Store(r.Header.RaftTerm)
	return r, unanswered || applied, nil
}

// sendBatch puts the first call of each group into one request, the second into another, and so on. It sends them at
// once, or the calls for a busy name would time out on a distant server.
func (c *Conn) sendBatch(ctx context.Context, calls []call) []result {
	requests := [][]int{nil} // indexes in calls
	seen := make(map[string]int, len(calls))
	for i, call := range calls {
		n := seen[call.group]
		if seen[call.group]++; n == len(requests) {
			requests = append(requests, nil)
		}
		requests[n] = append(requests[n], i)
		call.extra.Store(n > 0)
	}
	results := make([]result, len(calls))
	var wg sync.WaitGroup
	for _, indexes := range requests[1:] {
		wg.Go(func() { c.sendTogether(ctx, indexes, calls, results) })
	}
	c.sendTogether(ctx, requests[0], calls, results)
	wg.Wait()
	return results
}

// sendTogether nests the calls with these indexes in one transaction, and sets their results.
func (c *Conn) sendTogether(ctx context.Context, indexes []int, calls []call, results []result) {
	if len(indexes) == 1 {
		r, err := c.kv.Txn(ctx, calls[indexes[0]].req, kvOptions...)
		results[indexes[0]] = result{reply: r, err: err}
		return
	}
	req := &pb.TxnRequest{}
	for _, i := range indexes {
		req.Success = append(req.Success, OpTxn(calls[i].req))
	}
	req.Failure = quotaCheck(req.Success)
	r, err := c.kv.Txn(ctx, req, kvOptions...)
	for n, i := range indexes {
		if results[i] = (result{err: err, batched: true}); err == nil {
			results[i].reply = r.Responses[n].GetResponseTxn()
			results[i].reply.Header = r.Header // only this header contains the revision
		}
	}
}

// quotaCheck returns the Else branch of a batch, which is never taken. It has a put if a nested transaction has one.
// etcd 3.5.13 and 3.6.5 overlook nested puts when they check their quota, so a full database would go on growing.
func quotaCheck(nested Ops) Ops {
	for _, txn := range nested {
		for _, op := range txn.GetRequestTxn().Success {
			if put := op.GetRequestPut(); put != nil {
				return Ops{OpPut(string(put.Key), "", clientv3.NoLease)}
			}
		}
	}
	return nil
}
