package bench

// Warmup reports how the throughput of freshly started servers has settled.
type Warmup struct {
	Seconds float64   `json:"seconds"`
	Rates   []float64 `json:"rates"`  // cycles per second of each trial
	Steady  bool      `json:"steady"` // false if the rate was still rising at the time limit
}
