package redis

import "slices"

// explore visits all states that a deployment can reach. It returns the shortest way to a bad
// one, or nil, and the number of states that it has seen.
func explore(d deployment, bad func(*state) bool) (way []string, states int) {
	type visit struct {
		state
		from, step int
	}
	steps := d.steps()
	visits, seen := []visit{{}}, map[state]bool{{}: true}
	var next state
	for i := 0; i < len(visits); i++ {
		here := visits[i].state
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
			if d.forget(&next); next != here && !seen[next] {
				seen[next] = true
				visits = append(visits, visit{next, i, k})
			}
		}
	}
	return nil, len(visits)
}
