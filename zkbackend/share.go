package zkbackend

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-zookeeper/zk"
)

// Limits of shared transactions. A server closes the connection if a request is larger than its
// jute.maxbuffer, 1 MB by default.
const (
	maxShared         = 128
	maxSharedBytes    = 64 << 10
	maxSharedInFlight = 2
)

// createAlone is how long creations are not shared after a lock has had no directory. If many names
// are new, nearly every shared transaction would fail, and only cost its callers a round trip.
const createAlone = 200 * time.Millisecond

// A change creates or deletes the node of one contender. While requests are in flight, changes
// of different locks are gathered, and then sent as one transaction. That is much cheaper for the
// servers, which agree on each transaction and log it separately.
type change struct {
	dir string // of the lock
	ops []any  // for zk.Conn.Multi
}

// An outcome is the reply to a change.
type outcome struct {
	results []zk.MultiResponse // one for each operation
	err     error
}

// share sends the operations of a change, if possible together with those of other locks. Like
// any request, they cannot be canceled. So the caller's next request never overtakes them. That is why
// the driver does not claim Prompt.
func (c *connection) share(dir string, ops ...any) ([]zk.MultiResponse, error) {
	o, _, err := c.shared.Do(context.Background(), change{dir, ops})
	switch {
	case err != nil: // c.shared is closed
		return nil, c.explain(errDisconnected)
	case o == nil:
		return c.transact(dir, ops...)
	}
	return o.results, o.err
}

// sendShared sends changes in one transaction. The outcome of a change is nil if it has had no
// effect, and its caller must send it alone.
func (c *connection) sendShared(_ context.Context, changes []change) []*outcome {
	outcomes := make([]*outcome, len(changes))
	chosen, ops := choose(changes)
	results, err := c.transact(changes[0].dir, ops...)
	switch {
	case err == nil, len(chosen) == 1, errors.Is(err, errDisconnected):
	case len(results) == len(ops): // one operation has failed, so the server has applied none
		return outcomes
	default: // only its text, since it proves nothing about a single lock
		err = fmt.Errorf("%s (in a request for %d locks)", err.Error(), len(chosen))
	}
	for _, i := range chosen {
		o := &outcome{err: err}
		if n := len(changes[i].ops); err == nil {
			o.results, results = results[:n], results[n:]
		}
		outcomes[i] = o
	}
	return outcomes
}

// choose returns the indexes of the first change and of those that can share its transaction, and
// all their operations. It chooses one change for each lock: the nodes of a transaction have the
// same czxid, so two contenders would get the same fencing token.
func choose(changes []change) (chosen []int, ops []any) {
	dirs, size := make(map[string]bool, len(changes)), 0
	for i, ch := range changes {
		if size >= maxSharedBytes {
			break
		}
		if !dirs[ch.dir] {
			dirs[ch.dir], size = true, size+ch.size()
			chosen, ops = append(chosen, i), append(ops, ch.ops...)
		}
	}
	return chosen, ops
}

// size estimates how many bytes ch adds to a request.
func (ch change) size() (n int) {
	const fixed = 64 // more than the fields of fixed size, and the name of a node
	for _, op := range ch.ops {
		n += fixed + len(ch.dir)
		if create, ok := op.(*zk.CreateRequest); ok {
			n += len(create.Data)
			for _, a := range create.Acl {
				n += fixed + len(a.ID)
			}
		}
	}
	return n
}
