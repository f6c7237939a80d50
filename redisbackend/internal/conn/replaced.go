package conn

import (
	"cmp"
	"errors"
	"fmt"
)

var errSwitching = errors.New("the Sentinels keep naming another primary")

// A replacedError is the refusal of a primaryCheck. It wraps no error of a Sentinel, since none of them is permanent
// for a lock: the replica may return.
type replacedError struct {
	primary string
	silent  string // a replica; empty if no Sentinel has listed them
	vote    vote
}

func (e *replacedError) Error() string {
	failure := cmp.Or(e.vote.failure, "no reply in time")
	if e.silent == "" {
		return fmt.Sprintf("the primary %s may have been replaced: no Sentinel has listed its replicas (%s); restore the connection to the Sentinels", e.primary, failure)
	}
	return fmt.Sprintf("the primary %s may have been replaced: %s does not follow it, and only %d of %d Sentinels name it (%s); "+
		"bring that replica back, or let this client reach most Sentinels, and list them all in the URL; "+
		"if servers or Sentinels are gone for good, run SENTINEL RESET on the remaining Sentinels, but never during a partition",
		e.primary, e.silent, e.vote.naming, e.vote.total, failure)
}
