package share

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// mayEnter is the rule as the package comment states it.
func mayEnter(limit int, ahead []int) bool {
	return len(ahead) < limit && !slices.ContainsFunc(ahead, func(other int) bool { return other != limit })
}

// A waiter that watches only its blockers must not miss its turn, whoever else leaves.
func TestBlockersAndHoldersFollowTheRule(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	limits := []int{Exclusive, 2, 3, 3, 3, 3, 3, Unlimited, Unlimited}
	for range 20_000 {
		queue := make([]int, 1+r.IntN(7))
		for i := range queue {
			queue[i] = limits[r.IntN(len(limits))]
		}
		for i, limit := range queue {
			from, to := Blockers(limit, queue[:i])
			want := mayEnter(limit, queue[:i])
			if (from == to) != want || (i < Holders(queue)) != want {
				t.Fatalf("owner %d of %v: blockers %d to %d, %d holders; may enter: %v", i, queue, from, to, Holders(queue), want)
			}
			if !want && mayEnter(limit, queue[from:to]) {
				t.Fatalf("owner %d of %v may enter while all its blockers, %d to %d, are still there", i, queue, from, to)
			}
		}
	}
}

func TestLimitOf(t *testing.T) {
	for _, limit := range []int{Exclusive, 2, 1_000_000, Unlimited} {
		if got := LimitOf(Tag("owner", limit)); got != limit {
			t.Errorf("limit %d came back as %d", limit, got)
		}
	}
	for _, foreign := range []string{"", "~", "a~0", "a~05", "a~-2", "a~+2", "a~2x", "a~2~2", "a~2147483648"} {
		if got := LimitOf(foreign); got != Exclusive {
			t.Errorf("%q has the limit %d", foreign, got)
		}
	}
}
