package etcdbackend

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"example.com/distlock/etcdbackend/internal/conn"
)

// Readers never keep each other out, so they need not read each other's keys. A filter would save only the bytes,
// since the server visits all keys in the range of a read. So the keys of readers have a range to themselves, and a
// reader reads the rest of the directory. It takes the contenders there, its rivals, for the queue.
//
// docs/wire.md also allows a reader's key outside the range. It is among the rivals, but its limit shows that it keeps
// no reader out.

// rivalReads returns the reads of the directory before the readers' range, and after it.
func (s *sharedLock) rivalReads() conn.Ops {
	readers := s.dir + readerPrefix
	return conn.Ops{
		conn.OpRange(&pb.RangeRequest{Key: []byte(s.dir), RangeEnd: []byte(readers)}),
		conn.OpRange(&pb.RangeRequest{Key: conn.EndOf(readers), RangeEnd: conn.EndOf(s.dir)}),
	}
}

// previewRivals is preview for a reader. Without rivals, it returns nothing. Otherwise it adds the oldest reader, who
// may be the holder that a refusal names, and may decide the limit. The server visits all readers to find that one.
func (s *sharedLock) previewRivals(ctx context.Context) ([]*mvccpb.KeyValue, error) {
	txn := &pb.TxnRequest{Failure: conn.Ops{conn.OpRange(conn.Oldest(s.dir+readerPrefix, 1))}}
	for _, op := range s.rivalReads() {
		read := op.GetRequestRange()
		txn.Compare, txn.Failure = append(txn.Compare, conn.NoLeaseBetween(read.Key, read.RangeEnd)), append(txn.Failure, op)
	}
	r, _, err := s.b.conn.Txn(ctx, txn)
	if err != nil || r.Succeeded {
		return nil, err
	}
	if oldest := conn.FirstKey(r.Responses[0]); oldest != nil && oldest.Lease == 0 { // it hides the oldest reader
		return s.b.readQueue(ctx, s.req.Name)
	}
	return queueIn(r.Responses), nil
}

// queueIn returns the contenders in the results of reads, oldest first.
func queueIn(results []*pb.ResponseOp) (queue []*mvccpb.KeyValue) {
	for _, r := range results {
		queue = append(queue, r.GetResponseRange().Kvs...)
	}
	slices.SortStableFunc(queue, byAge)
	return contenders(queue)
}
