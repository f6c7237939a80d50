package demo

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"example.com/distlock"
)

var fairness = story{
	name:     "fairness",
	question: "Do waiters get the lock in the order of their arrival?",
	setting: `Process A has the lock. Processes B, C, D and E begin to wait, one after the other. Then A
		releases the lock and asks again at once. The fair order is B C D E A.`,
	scenes: []scene{
		{title: "Waiters race for the lock", on: onlyRedlock, play: func(s *stage) string {
			actors := s.actors("A", "B", "C", "D", "E")
			order := lineUp(s, actors)
			for round := 1; order == fairOrder; round++ {
				s.expect(round < 20, "the order was fair in %d rounds", round)
				s.say("all", "were served in order, by chance. Once more:")
				order = lineUp(s, actors)
			}
			return "UNFAIR: the order was " + order + ". Redlock does not order waiters that arrive during one hold."
		}},
		{title: "Waiters stand in a queue", on: []backend{onRedis, onZooKeeper, onEtcd}, play: func(s *stage) string {
			order := lineUp(s, s.actors("A", "B", "C", "D", "E"))
			s.expect(order == fairOrder, "the order was %s", order)
			return "Fair: the order was " + order + ". A release wakes only the next in line."
		}},
	},
	answer: "On Redis, ZooKeeper and etcd, distlock serves waiters in order, so nobody starves; on Redlock waiters take turns, but a latecomer can overtake.",
}

const fairOrder = "B C D E A"

// lineUp plays one round, and returns the order in which the actors got the lock.
func lineUp(s *stage, actors []*actor) string {
	a := actors[0]
	a.lock()
	for i, waiter := range actors[1:] {
		before := len(waiter.times(distlock.EventWaiting))
		waiter.begin(request{Op: opTurn})
		s.until(waiter.name+" waits", func() bool { return len(waiter.times(distlock.EventWaiting)) > before })
		waiter.say("waits, as number %d", i+1)
	}
	a.say("releases the lock and asks again, as number %d", len(actors))
	a.must(request{Op: opUnlock})
	a.begin(request{Op: opTurn})

	names := make(map[distlock.Token]string)
	for _, a := range actors {
		names[a.succeeded(a.finish()).Token] = a.name
	}
	var order []string
	for _, token := range slices.Sorted(maps.Keys(names)) {
		order = append(order, names[token])
	}
	return strings.Join(order, " ")
}

func (p *process) takeTurn(ctx context.Context) (token distlock.Token, err error) {
	err = distlock.Do(ctx, p.client, p.Lock, func(_ context.Context, lock *distlock.Lock) error {
		token = lock.Token()
		p.say("gets the lock, and keeps it for 50 ms")
		time.Sleep(50 * time.Millisecond)
		return nil
	})
	return token, err
}
