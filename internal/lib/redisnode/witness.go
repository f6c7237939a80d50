package redisnode

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"

	"github.com/redis/go-redis/v9"
)

// With INFO in each script, a quarantine costs Redlock 13 % of its throughput. A server could remember
// the answer for a millisecond, which is cheaper than a Witness, but a replica would inherit that memory.

// A Witness makes a Quarantine cheaper for the calls that share a pipeline to one server. INFO is
// most of its cost, so the scripts get the replication ID that the server had before, and one INFO
// at the end of the pipeline proves that it still has it. An ID never comes back, so it was also
// right in between. Without this proof, none of the grants counts.
type Witness struct{ history atomic.Pointer[string] }

var errUnproven = errors.New("the server has not confirmed that it is still the same primary")

// RunAll is like the function RunAll, but may change calls.
func (w *Witness) RunAll(ctx context.Context, c redis.Cmdable, calls []Call, then func(redis.Pipeliner)) []Reply {
	guarded := 0
	for _, call := range calls {
		if call.Guarded {
			guarded++
		}
	}
	if guarded < 3 { // the proof would cost more than it saves
		return RunAll(ctx, c, calls, then)
	}
	claimed := w.history.Load()
	if claimed != nil {
		for i, call := range calls {
			if call.Guarded {
				calls[i].Args = append(calls[i].Args, claimed)
			}
		}
	}
	var proofs []*redis.Cmd
	replies := RunAll(ctx, c, calls, func(p redis.Pipeliner) {
		if proofs = append(proofs, p.Do(ctx, "INFO", "replication")); then != nil {
			then(p)
		}
	})
	for _, proof := range proofs {
		err := w.verify(claimed, ReplyTo(proof))
		for i, r := range replies {
			if claimed != nil && calls[i].Guarded && r.Err == nil {
				replies[i].Err = err
			}
		}
	}
	return replies
}

// verify returns nil if the reply to INFO has the ID that was claimed. It keeps the ID for later
// pipelines. The error is never permanent, since locks may have been granted and must be released.
func (w *Witness) verify(claimed *string, r Reply) error {
	text, _ := r.Value.(string)
	_, text, _ = strings.Cut(text, "role:master")
	_, text, _ = strings.Cut(text, "master_replid:")
	history, _, _ := strings.Cut(text, "\r")
	switch {
	case history == "":
		w.history.Store(nil) // the scripts then report the cause
		return errUnproven
	case claimed == nil || history != *claimed:
		w.history.Store(new(history))
		return errUnproven
	}
	return nil
}
