package redisconn

import "time"

// SteadyAge is steadyAge.
const SteadyAge = steadyAge

// SetMaxIdle replaces maxIdle. Call it before Subscribe.
func (s *Subscriber[H]) SetMaxIdle(d time.Duration) { s.maxIdle = d }
