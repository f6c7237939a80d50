package demo

import (
	"context"
	"fmt"
	"sync"
	"time"
)

var oversell = story{
	name:     "oversell",
	question: "Why is a mutex in the process not enough?",
	setting: `A shop has 3 items in stock, in a database. It runs as three processes, A, B and C. Each
		has two customers at once. A sale reads the stock, takes 0.3 s for the payment, and writes the
		stock minus 1.`,
	scenes: []scene{
		{title: "Each process has its own sync.Mutex", play: func(s *stage) string {
			sold, left := openShop(s)
			s.expect(sold > stock, "only %d items were sold", sold)
			return fmt.Sprintf("OVERSOLD: %d of %d items are sold, and the database says that %d is left.", sold, stock, left)
		}},
		{title: "All processes share a distributed lock", on: onlyRedis, play: func(s *stage) string {
			sold, left := openShop(s)
			s.expect(sold == stock && left == 0, "%d items were sold, and %d are left", sold, left)
			return fmt.Sprintf("Exactly %d items are sold.", sold)
		}},
	},
	answer: "A mutex orders the sales within one process, but only a lock that all processes share keeps them from selling an item twice.",
}

const stock = 3

func openShop(s *stage) (sold, left int) {
	s.must(set(s.ctx, s.db, stockRow, stock))
	sold = together(s.actors("A", "B", "C"), request{Op: opSell})
	return sold, s.number(stockRow)
}

// sell serves two customers at once.
func (p *process) sell(ctx context.Context) (sold int, err error) {
	guard := "the shared lock"
	if p.client == nil {
		guard = "its mutex"
	}
	var mu sync.Mutex
	sale := func(ctx context.Context) error {
		n, err := get(ctx, p.db, stockRow)
		if err != nil {
			return err
		}
		if n == 0 {
			p.say("takes %s, reads stock 0, and turns the customer away", guard)
			return nil
		}
		p.say("takes %s and reads stock %d", guard, n)
		time.Sleep(300 * time.Millisecond)
		sold++
		p.say("sells an item, writes stock %d, and unlocks", n-1)
		return set(ctx, p.db, stockRow, n-1)
	}
	err = parallel(2, func() error {
		mu.Lock()
		defer mu.Unlock()
		return p.locked(ctx, sale)
	})
	return sold, err
}
