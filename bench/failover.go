package bench

import "time"

// Failover reports what happened to locks that a Redis primary granted and had not copied to
// its replica when it died. The lists say for how long each lock had two holders, in ascending
// order: from the grant to a rival by the promoted replica until the first holder got the loss
// signal.
type Failover struct {
	TTL       time.Duration   `json:"ttl_ns"`
	Following []time.Duration `json:"following_ns"` // holders that connect to the new primary
	Stranded  []time.Duration `json:"stranded_ns"`  // holders that do not

	Violations []string `json:"violations,omitempty"`
}
