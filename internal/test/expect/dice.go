package expect

import (
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// Dice are the random numbers of a test. They are safe for concurrent use.
type Dice struct{ *rand.Rand }

// NewDice returns Dice with the seed in DISTLOCK_SEED, or with a new one, and logs that seed. It fixes the numbers, but
// not the order in which goroutines draw them.
func NewDice(t testing.TB) Dice {
	t.Helper()
	seed := rand.Uint64N(1e9)
	if text := strings.TrimSpace(os.Getenv("DISTLOCK_SEED")); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatalf("DISTLOCK_SEED=%q: want the number that a test has printed", text)
		}
	}
	t.Logf("DISTLOCK_SEED=%d", seed)
	return Dice{rand.New(&lockedSource{source: rand.NewPCG(seed, 0)})}
}

// Duration returns a duration from 0 to just below limit.
func (d Dice) Duration(limit time.Duration) time.Duration {
	return time.Duration(d.Int64N(int64(limit)))
}

type lockedSource struct {
	mu     sync.Mutex
	source rand.Source
}

func (s *lockedSource) Uint64() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.source.Uint64()
}
