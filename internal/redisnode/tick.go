package redisnode

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/redisconn"
)

// While a Client is in use, it reads the record of a single server several times a second in two cases:
//
//   - The Client holds a lock, and has the default quarantine. A new client cannot tell a new server from one that has lost
//     everything, which would hold up each first program and each test suite. So on loopback, it counts a server as new if
//     no holder claims it within a short grace. No holder knows whether such a client exists, so all show themselves,
//     wherever they are, and also while they stop after a loss.
//   - The server may evict any key. The reads keep the record and the copies among its most recently used keys.
//     Otherwise a full cache would drop them between two locks, and each lock would begin with a pause.
//
// A tick is one request, and the pause before the next one begins when it has returned.
const (
	tickEvery    = 250 * time.Millisecond
	grace        = 1500 * time.Millisecond // after failed dials, go-redis may not try again for a second
	youngSeconds = 3                       // by this uptime, the grace is surely over
)

// touchSource reads the keys of the copies, and returns the record as GET does.
const touchSource = `redis.call('HGET', KEYS[2], '')
redis.call('ZRANGE', KEYS[3], '0', '0')
return redis.call('GET', KEYS[1])`

// mustShow reports whether another client may give the server a grace that this one has to end.
func (g *Guard) mustShow() bool { return !g.Policy.Chosen && g.Holding() }

// startTicks does nothing if the server needs no ticks, or if they are running.
func (g *Guard) startTicks() {
	needed := g.traits.Load().record != "" && (!g.Policy.Chosen || g.evictable.Load())
	if needed && g.ticking.CompareAndSwap(false, true) {
		time.AfterFunc(tickEvery, g.tick)
	}
}

func (g *Guard) tick() {
	if g.closed.Err() != nil {
		return
	}
	if g.mustShow() || g.evictable.Load() {
		g.poll()
	}
	g.ticking.Store(false)
	if g.Holding() || min(g.used.age(), g.looked.age()) < quarantine.Recently {
		g.startTicks()
	}
}

// poll reads the record, and shows the server that a holder exists, once for each record. The next tick repeats what fails.
func (g *Guard) poll() {
	t := g.traits.Load()
	command := []any{"get", t.record}
	if g.evictable.Load() {
		command = []any{"eval", touchSource, 3, t.record, t.hash, t.due}
	}
	record, err := redisconn.Poll(g.closed, g.serverOf(g.closed, 0), command...)
	if err != nil && !errors.Is(err, redis.Nil) {
		return
	}
	known := g.testified.Load()
	isNew := known == nil || record != *known
	// Holding is asked after the read. Otherwise a test that unlocks and then flushes could seem to have lost its lock.
	if isNew && g.mustShow() {
		g.testify(record)
	}
}

func (g *Guard) testify(record string) {
	ctx, cancel := context.WithTimeout(g.closed, lookTimeout)
	defer cancel()
	err := g.Notice(ctx, 0)
	if redis.IsReadOnlyError(err) && record != "" { // a replica grants nothing, and each refusal costs connections
		g.testified.Store(&record)
	}
}
