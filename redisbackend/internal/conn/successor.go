package conn

import (
	"context"
	"slices"
	"time"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/redisconn"
)

// newSuccessorSearch returns the search that follows a refusal of writes.
//
// A primary that has been replaced says NOREPLICAS until it is demoted, which can outlast a lease. go-redis takes
// that for no reason to leave. But the real primary says the same, perhaps for hours, if its replicas are down. So
// the looks come after about 0, 1, 3, 10 and 30 s, and then every 45 s, until a write succeeds.
func (c *Conn) newSuccessorSearch() *search {
	return newSearch(c.findSuccessor, 5*time.Second, task.Backoff{First: time.Second, Max: time.Minute, Factor: 3})
}

// findSuccessor asks the Sentinels or the Cluster for the primary. Without them, it can only connect again.
func (c *Conn) findSuccessor(ctx context.Context) {
	if c.discovery != nil {
		c.discovery.start()
	}
	if c.shards != nil {
		c.shards.Reload()
	}
	if c.discovery == nil && c.shards == nil {
		redisconn.Reconnect(ctx, c.Client, c.ProbeKey)
	}
}

// noticeWrites takes the replies of scripts that succeed only on a primary that takes writes.
func (c *Conn) noticeWrites(replies ...redisconn.Reply) {
	if slices.ContainsFunc(replies, succeeded) {
		c.successor.reset()
	}
}
