package redlockbackend

import "time"

// Waiting for a majority costs nothing, since the caller could not go on without it. Waiting for
// the other nodes delays the caller, and others who want the nodes that it has got. So by default
// the two have different limits. Options.NodeTimeout sets both. One short limit would shut out distant
// nodes, and on a busy machine each timeout would cost a new connection.
const (
	defaultMajorityTimeout = 3 * time.Second // a new connection takes up to ten round trips
	defaultMinorityTimeout = 50 * time.Millisecond
)

// checkTimeout limits the check of a node. After staleCheck another may start, since its connection may be dead.
const checkTimeout, staleCheck = 5 * time.Second, 1500 * time.Millisecond

// majorityTimeout limits the wait for a majority in operations on a lock with this TTL. The wait is
// subtracted from the TTL.
func (d *redlockDriver) majorityTimeout(ttl time.Duration) time.Duration {
	if d.opt.NodeTimeout > 0 {
		return min(d.opt.NodeTimeout, ttl/4)
	}
	return min(defaultMajorityTimeout, ttl/4)
}

// minorityTimeout limits the wait for the other nodes, after a majority has answered in the time took.
func (d *redlockDriver) minorityTimeout(took time.Duration) time.Duration {
	if d.opt.NodeTimeout > 0 {
		return d.opt.NodeTimeout
	}
	return max(defaultMinorityTimeout, took/2)
}

// longTimeout limits the wait for nodes in operations whose duration does not shorten the
// TTL of a lock.
func (d *redlockDriver) longTimeout() time.Duration {
	return max(d.majorityTimeout(maxTTL), time.Second)
}
