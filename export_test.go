package distlock

import "time"

// SetWallSkew sets the wall clock of c ahead of the monotonic one by d. A suspended machine
// has the same effect, because Linux's monotonic clock stops.
func (c *Client) SetWallSkew(d time.Duration) { c.wallSkew.Store(int64(d)) }

// SetBackoff replaces the pauses between polls and between retries. Call it before the
// first lock.
func (c *Client) SetBackoff(f func(n int) time.Duration) { c.backoff = f }

// Records returns how many queues, holders, cleanups and subscriptions c keeps for its locks.
func (c *Client) Records() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.queues) + len(c.holders) + len(c.cleanups) + len(c.subscriptions)
}
