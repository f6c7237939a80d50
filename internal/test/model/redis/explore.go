package redis

import "slices"

// ticks is a length of time.
type ticks int8

// never is the length of a time without a limit.
const never ticks = 100

func (t *ticks) fall() { *t = max(*t-1, 0) }

// rise counts a tick while that brings t nearer to one of the limits with which it is compared.
func (t *ticks) rise(limits ...ticks) {
	for _, limit := range limits {
		if *t < limit && limit < never {
			*t++
			return
		}
	}
}

// A step is something that can happen. do changes the state, and reports whether that was possible.
type step[S any] struct {
	name string
	do   func(*S) bool
}

// explore visits all states that the steps can reach from the first, and calls forget after each step. It returns
// the shortest way to a bad state, or nil, and the number of states that it has seen.
func explore[S comparable](first S, steps []step[S], forget func(*S), bad func(*S) bool) (way []string, states int) {
	type visit struct {
		state      S
		from, step int
	}
	visits, seen := []visit{{state: first}}, map[S]bool{first: true}
	var here, next S
	for i := 0; i < len(visits); i++ {
		here = visits[i].state
		if bad(&here) {
			for ; i > 0; i = visits[i].from {
				way = append(way, steps[visits[i].step].name)
			}
			slices.Reverse(way)
			return way, len(visits)
		}
		for k, step := range steps {
			if next = here; !step.do(&next) {
				continue
			}
			if forget(&next); next != here && !seen[next] {
				seen[next] = true
				visits = append(visits, visit{next, i, k})
			}
		}
	}
	return nil, len(visits)
}
