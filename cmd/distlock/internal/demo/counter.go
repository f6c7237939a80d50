package demo

import (
	"context"
	"fmt"
	"sync/atomic"
)

var counter = story{
	name:     "counter",
	question: "Do 30 workers that add 200 each reach 6000?",
	setting: `Processes A, B and C have 10 workers each. A worker reads a counter from a database, adds 1,
		and writes it back, 200 times. If two workers read the same value, an increment is lost.`,
	scenes: []scene{
		{title: "Without a lock", play: func(s *stage) string {
			got, want := countUp(s)
			s.expect(got < want, "no increment was lost")
			return fmt.Sprintf("%d of %d increments were LOST.", want-got, want)
		}},
		{title: "With distlock.Do: lock, increment, unlock", on: everyBackend, play: func(s *stage) string {
			got, want := countUp(s)
			s.expect(got == want, "the counter is %d, not %d", got, want)
			return fmt.Sprintf("Exactly %d.", got)
		}},
	},
	answer: "Without a lock, workers overwrite each other's increments; with it, the counter reaches exactly 6000 on every backend.",
}

const workersPerProcess = 10

// increments is the number of increments of each worker. Tests make fewer.
var increments = 200

func countUp(s *stage) (got, want int) {
	s.must(set(s.ctx, s.db, counterRow, 0))
	actors := s.actors("A", "B", "C")
	s.say("A, B, C", "start their workers")
	together(actors, request{Op: opCount, N: increments})
	got = s.number(counterRow)
	s.say("database", "the counter is %d", got)
	return got, len(actors) * workersPerProcess * increments
}

// count lets each worker make n increments.
func (p *process) count(ctx context.Context, n int) error {
	var done atomic.Int64
	all := int64(workersPerProcess * n)
	increment := func(ctx context.Context) error {
		value, err := get(ctx, p.db, counterRow)
		if err != nil {
			return err
		}
		if i := done.Add(1); i == all/2 || i == all {
			p.say("increment %d of its %d: reads %d, writes %d", i, all, value, value+1)
		}
		return set(ctx, p.db, counterRow, value+1)
	}
	return parallel(workersPerProcess, func() error {
		for range n {
			if err := p.locked(ctx, increment); err != nil {
				return err
			}
		}
		return nil
	})
}
