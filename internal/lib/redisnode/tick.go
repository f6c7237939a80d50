package redisnode

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/core/quarantine"
	"example.com/distlock/internal/lib/redisconn"
)

// While a Client is in use, it reads the record of a single server several times a second in two cases:
//
//   - The server is on loopback, and the Client holds a lock. A new client cannot tell a new server from one that has
//     lost everything, which would hold up each first program and each test suite. But on loopback, holders can hardly
//     be cut off. So they show themselves, also while they stop after a loss, and a server that no holder has claimed
//     within a short grace counts as new.
//   - The server may evict any key. The reads keep the record and the copies among its most recently used keys.
//     Otherwise a full cache would drop them between two locks, and each lock would begin with a pause.
const (
	tickEvery    = 250 * time.Millisecond
	grace        = 1500 * time.Millisecond // after failed dials, go-redis may not try again for a second
	youngSeconds = 3                       // by this uptime, the grace is surely over
)

// touchScript reads the record and the keys of the copies.
var touchScript = redisconn.NewScript(`redis.call('GET', KEYS[1])
redis.call('HGET', KEYS[2], '')
return #redis.call('ZRANGE', KEYS[3], '0', '0')`)

// startTicks does nothing if the server needs no ticks, or if they are running.
func (g *Guard) startTicks() {
	if t := g.traits.Load(); (t.loopback || t.record != "" && g.evictable.Load()) && g.ticking.CompareAndSwap(false, true) {
		time.AfterFunc(tickEvery, g.tick)
	}
}

func (g *Guard) tick() {
	if g.closed.Err() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(g.closed, grace)
	defer cancel()
	t := g.traits.Load()
	if t.loopback && g.Holding() {
		g.testify(ctx)
	}
	if g.evictable.Load() {
		g.run(ctx, redisconn.Call{Script: touchScript, Keys: []string{t.record, t.hash, t.due}})
	}
	g.ticking.Store(false)
	if g.Holding() || min(g.used.age(), g.looked.age()) < quarantine.Recently {
		g.startTicks()
	}
}

// testify shows the server that a holder exists, once for each record.
//
// It asks Holding again after the read. Otherwise a test that unlocks and then flushes could seem to have lost its lock.
func (g *Guard) testify(ctx context.Context) {
	record, err := g.client.Get(ctx, g.Record("")).Result()
	if known := g.testified.Load(); (errors.Is(err, redis.Nil) || err == nil && (known == nil || record != *known)) && g.Holding() {
		_ = g.Notice(ctx, 0) // the next tick tries again
	}
}
