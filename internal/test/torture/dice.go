package torture

import (
	"math"
	"math/rand/v2"
	"time"
)

// dice makes the random choices of one goroutine.
type dice struct{ *rand.Rand }

func newDice(seed, stream uint64) dice { return dice{rand.New(rand.NewPCG(seed, stream))} }

func (d dice) oneIn(n int) bool { return d.IntN(n) == 0 }

// duration returns a time between short and long. Each order of magnitude is as likely as the others.
func (d dice) duration(short, long time.Duration) time.Duration {
	return time.Duration(float64(short) * math.Pow(float64(long)/float64(short), d.Float64()))
}

// upTo returns a time below limit, without a preference for short ones.
func (d dice) upTo(limit time.Duration) time.Duration { return time.Duration(d.Int64N(int64(limit))) }
