package redisaudit

import (
	"cmp"
	"fmt"
	"time"

	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/core/quarantine"
)

// terms are the settings of a client that decide which outages its locks outlast.
type terms struct {
	ttl        time.Duration
	quarantine quarantine.Policy
}

// lease returns how long a holder goes on after its last renewal.
func (t terms) lease() time.Duration { return min(t.ttl, cmp.Or(t.quarantine.Length, t.ttl)) }

// lengthen says how to get a longer lease. A chosen quarantine is the whole pause, so it must also cover the overlap,
// in which an old primary still answers.
func (t terms) lengthen(lease, overlap time.Duration) string {
	if q := t.quarantine; q.Length == 0 || !q.Chosen && lease <= q.Length {
		return fmt.Sprintf("put `ttl=%v` in the URL", lease)
	}
	pause := max(t.quarantine.Length, admin.Seconds(lease+max(overlap, quarantine.Overlap)))
	return fmt.Sprintf("put `ttl=%v&quarantine=%v` in the URL of all clients", lease, pause)
}

// forJobs returns a remark if distlock run needs more than these terms to outlast an outage.
func (t terms) forJobs(outage time.Duration) string {
	lease := admin.Seconds(5 * outage)
	remark := admin.ForJobs(t.lease(), lease)
	if limit := t.quarantine.Length; limit > 0 && admin.ForJobs(limit, lease) != "" {
		remark += fmt.Sprintf("; a TTL counts only up to the quarantine, which is %v", limit)
	}
	return remark
}
