package bench

import "time"

// Latency is the result of an open loop: calls of Lock for free names start at a fixed rate,
// whether or not the earlier ones have returned.
type Latency struct {
	Rate    float64         `json:"calls_per_second"`
	Acquire Quantiles       `json:"acquire"`    // from the intended start of a call until it returned
	Medians []time.Duration `json:"medians_ns"` // median of each round

	// Members is set if the added time also applied between the servers.
	Members bool `json:"between_members,omitempty"`

	Violations []string `json:"violations,omitempty"`
}
