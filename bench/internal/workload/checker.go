package workload

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/exclusion"
)

// A checker watches one lock name during a run. It checks that no client acquires the
// lock while another holds it, and that tokens grow from holder to holder. It also
// notices when one client overtakes another. It relies only on what Lock and Unlock
// return to their callers, not on the backend.
type checker struct {
	mu       sync.Mutex
	leases   exclusion.Leases
	unlocked time.Time // when the last holder called Unlock; zero before the first
	grants   int       // number of grants so far
	previous []int     // by contender: the index of its second-to-last grant, or -1
	latest   []int     // by contender: the index of its last grant, or -1
	waiting  []int     // by contender: the number of grants before its wait began, or -1

	overlaps int    // grants while another client held the lock
	disorder int    // grants whose token was not greater than the one before
	example  string // describes the first violation
}

func newChecker(contenders int) *checker {
	none := slices.Repeat([]int{-1}, contenders)
	return &checker{previous: none, latest: slices.Clone(none), waiting: slices.Clone(none)}
}

// forget prepares c for another name, whose tokens need not follow those of the last one.
func (c *checker) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leases = exclusion.Leases{}
}

// startWait must be called before Lock.
func (c *checker) startWait(contender int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting[contender] = c.grants
}

// A grant describes one successful call of Lock.
type grant struct {
	handoff   time.Duration // since the previous holder called Unlock; 0 for the first grant
	overtaken bool          // another contender got the lock twice during the wait
	outOfTurn bool          // this is the contender's second grant during the wait of another one
}

// acquired must be called right after Lock returned lk, with the current time.
//
// A wait counts as overtaken if another contender was granted the lock twice during it.
// First come, first served allows each rival one grant during the wait: the rival may
// have asked earlier. So the check needs neither clocks nor a tolerance.
func (c *checker) acquired(contender int, lk hold, now time.Time) grant {
	c.mu.Lock()
	defer c.mu.Unlock()

	if err := c.leases.Acquired(leaseOf(lk)); err != nil {
		if errors.Is(err, exclusion.ErrTwoHolders) {
			c.overlaps++
		}
		if errors.Is(err, exclusion.ErrDisorder) {
			c.disorder++
		}
		if c.example == "" {
			c.example = fmt.Sprintf("grant %d: %v", c.grants+1, err)
		}
	}

	var g grant
	if !c.unlocked.IsZero() {
		g.handoff = now.Sub(c.unlocked)
	}
	for other, since := range c.waiting {
		if other != contender {
			g.overtaken = g.overtaken || c.previous[other] >= c.waiting[contender]
			g.outOfTurn = g.outOfTurn || since >= 0 && c.latest[contender] >= since
		}
	}
	c.waiting[contender] = -1
	c.previous[contender], c.latest[contender] = c.latest[contender], c.grants
	c.grants++
	return g
}

// leaseOf hides the token of a backend without fencing, which is always 0.
func leaseOf(lk hold) exclusion.Lease {
	if l, ok := lk.(*distlock.Lock); ok && l.Token() == 0 {
		return struct{ hold }{lk}
	}
	return lk
}

// releasing must be called right before Unlock.
func (c *checker) releasing(lk hold, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leases.Releasing(leaseOf(lk))
	c.unlocked = now
}

// violations describes the violations on the lock called name, if there were any.
func (c *checker) violations(name string) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.overlaps+c.disorder == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s: %d overlapping holders, %d unordered tokens in %d grants; first: %s",
		name, c.overlaps, c.disorder, c.grants, c.example)}
}
