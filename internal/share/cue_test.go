package share

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// A contender is an owner in a simulated queue. It reads the queue only when its cue has come.
type contender struct {
	limit   int
	cue     Cue
	awaited *contender
	woken   bool
}

// A simulation is a queue whose contenders follow Await and Announces, without the checks of Patience.
type simulation struct {
	queue []*contender
	reads int
}

func (s *simulation) limits(n int) (limits []int) {
	for _, c := range s.queue[:n] {
		limits = append(limits, c.limit)
	}
	return limits
}

func (s *simulation) join(limit int) {
	s.queue = append(s.queue, &contender{limit: limit, woken: true})
}

func (s *simulation) leave(i int) {
	for _, c := range s.queue[i+1:] {
		c.woken = c.woken || c.awaited == s.queue[i] || c.cue == AnyLeaves
	}
	s.queue = slices.Delete(s.queue, i, i+1)
}

// read lets the contender at i read the queue, if it was woken.
func (s *simulation) read(i int) {
	c := s.queue[i]
	if !c.woken {
		return
	}
	s.reads++
	cue, owner := Await(c.limit, s.limits(i))
	if c.cue, c.awaited, c.woken = cue, nil, false; cue == Leaves || cue == Enters {
		c.awaited = s.queue[owner]
	}
	if cue == None && Announces(c.limit, len(s.queue)-i-1) {
		for _, behind := range s.queue[i+1:] {
			behind.woken = behind.woken || behind.cue == Enters && behind.awaited == c
		}
	}
}

// settle lets all woken contenders read at once until none is left, and returns how often.
func (s *simulation) settle() (steps int) {
	for ; slices.ContainsFunc(s.queue, func(c *contender) bool { return c.woken }); steps++ {
		for i := range slices.Backward(s.queue) { // so that those whom a read wakes wait for the next step
			s.read(i)
		}
	}
	return steps
}

// Whoever joins, leaves and reads in whatever order, nobody misses their turn, and nobody enters early.
func TestCuesFollowTheRule(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	limits := append([]int{Exclusive, 2, Unlimited}, slices.Repeat([]int{4}, 30)...)
	for range 2_000 {
		var s simulation
		for range 80 {
			switch n := len(s.queue); {
			case n == 0 || r.IntN(5) < 3 && n < 12:
				s.join(limits[r.IntN(len(limits))])
			case r.IntN(2) == 0:
				s.read(r.IntN(n))
			default:
				s.leave(r.IntN(n))
			}
			if r.IntN(4) > 0 {
				continue
			}
			s.settle()
			all := s.limits(len(s.queue))
			for i, c := range s.queue {
				if want := mayEnter(c.limit, all[:i]); (c.cue == None) != want || (i < Holders(all)) != want {
					t.Fatalf("owner %d of %v has the cue %d, and there are %d holders; may enter: %t", i, all, c.cue, Holders(all), want)
				}
			}
		}
	}
}

func TestCuesAreFewAndQuick(t *testing.T) {
	const limit, grants = 50, 200
	var s simulation
	r := rand.New(rand.NewPCG(1, 2))
	for range 2 * limit {
		s.join(limit)
	}
	s.settle()
	s.reads = 0
	for range grants {
		s.leave(r.IntN(limit))
		s.join(limit)
		s.settle()
	}
	if reads := float64(s.reads)/grants - 1; reads > 4 { // without the read of the one who joins
		t.Errorf("a release wakes %.1f waiters", reads)
	}
	for range limit {
		s.leave(0)
	}
	if steps := s.settle(); steps > 12 {
		t.Errorf("%d free places are filled in %d steps", limit, steps)
	}
}
