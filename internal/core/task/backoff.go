package task

import (
	"math/rand/v2"
	"time"
)

// A Backoff is a series of pauses that grow by Factor, from First up to Max. The caller adds Jitter or About.
type Backoff struct {
	First, Max time.Duration
	Factor     int
}

// Next returns the pause that follows last, or the first one if last is 0.
func (b Backoff) Next(last time.Duration) time.Duration {
	return min(max(last*time.Duration(b.Factor), b.First), b.Max)
}

// Pause returns pause n, counted from 0.
func (b Backoff) Pause(n int) time.Duration {
	pause := b.Next(0)
	for ; n > 0 && pause < b.Max; n-- {
		pause = b.Next(pause)
	}
	return pause
}

// Jitter returns a random pause from half of d to d, so that the Clients of a fleet do not retry in step.
func Jitter(d time.Duration) time.Duration { return d - rand.N(d/2+1) }

// About is like Jitter, but returns a pause with the mean d: from half of d to one and a half times d.
func About(d time.Duration) time.Duration { return d/2 + rand.N(d+1) }
