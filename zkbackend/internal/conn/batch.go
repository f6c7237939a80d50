package conn

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/go-zookeeper/zk"
)

// Limits of batches. A server closes the connection if a request is larger than its
// jute.maxbuffer, 1 MB by default.
const (
	maxBatch           = 128
	maxBatchBytes      = 64 << 10
	maxBatchesInFlight = 2
)

// A Change is a transaction within one directory.
type Change struct {
	Dir string
	Ops []Op
}

// An outcome is the reply to a Change.
type outcome struct {
	results []zk.MultiResponse // one for each operation
	err     error
}

// Batch is like Transact. But while requests are in flight, it gathers changes of different directories,
// and then sends them as one transaction. That is much cheaper for the servers, which agree on each
// transaction and log it separately. Two changes of one directory never get the same transaction ID.
func (c *Conn) Batch(dir string, ops ...Op) ([]zk.MultiResponse, error) {
	o, _, err := c.Batcher.Do(context.Background(), Change{dir, ops})
	switch {
	case err != nil: // the Batcher was closed with the connection
		return nil, cmp.Or(c.Err(), err)
	case o == nil:
		return c.Transact(dir, ops...)
	}
	return o.results, o.err
}

// sendBatch sends changes in one transaction. The outcome of a change is nil if it has had no
// effect, and its caller must send it alone.
func (c *Conn) sendBatch(_ context.Context, changes []Change) []*outcome {
	outcomes := make([]*outcome, len(changes))
	chosen, ops := choose(changes)
	results, err := c.Transact(changes[0].Dir, ops...)
	_, refused := errors.AsType[*OpError](err)
	switch {
	case err == nil, len(chosen) == 1, errors.Is(err, ErrDisconnected):
	case refused: // one operation has failed, so the server has applied none
		return outcomes
	default: // only its text, since it proves nothing about a single change
		err = fmt.Errorf("%s (in a request for %d directories)", err.Error(), len(chosen))
	}
	for _, i := range chosen {
		o := &outcome{err: err}
		if n := len(changes[i].Ops); err == nil {
			o.results, results = results[:n], results[n:]
		}
		outcomes[i] = o
	}
	return outcomes
}

// choose returns the indexes of the first change and of those that can share its transaction, and
// all their operations. It chooses one change for each directory.
func choose(changes []Change) (chosen []int, ops []Op) {
	dirs, size := make(map[string]bool, len(changes)), 0
	for i, ch := range changes {
		if size >= maxBatchBytes {
			break
		}
		if !dirs[ch.Dir] {
			dirs[ch.Dir], size = true, size+ch.size()
			chosen, ops = append(chosen, i), append(ops, ch.Ops...)
		}
	}
	return chosen, ops
}

// size estimates how many bytes ch adds to a request.
func (ch Change) size() (n int) {
	const fixed = 64 // more than the fields of fixed size, and the name of a node
	for _, op := range ch.Ops {
		n += fixed + len(ch.Dir) + len(op.data)
		for _, a := range op.ACL {
			n += fixed + len(a.ID)
		}
	}
	return n
}
