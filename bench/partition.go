package bench

import "time"

// Partition reports what happened to holders that were cut off from the servers, while a rival
// waited. Index i of both lists belongs to the same holder. Times count from the cut.
type Partition struct {
	TTL   time.Duration   `json:"ttl_ns"`
	Told  []time.Duration `json:"told_ns"`     // until the holder got the loss signal
	Rival []time.Duration `json:"rival_in_ns"` // until the rival got the lock

	Violations []string `json:"violations,omitempty"`
}
