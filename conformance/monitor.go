package conformance

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
)

// A monitor runs beside the cases, and measures the stalls of this process and of the server. The zero value
// sees none.
type monitor struct {
	process, server stallLog

	mu       sync.Mutex
	answered time.Time     // when the server has last granted a lock to the monitor
	granted  time.Duration // the longest time for which such a lock was valid
	ranAgain []string      // names of cases
}

const (
	processStep = 2 * time.Millisecond
	serverStep  = 100 * time.Millisecond // long enough to add little load
)

// watchProcess measures how late a timer is, until stop is called.
func (m *monitor) watchProcess() (stop func()) {
	return every(processStep, func(context.Context) { m.process.expect(processStep) })
}

// watchServer measures how long a Client of h needs to lock and unlock, until stop is called. If that Client does
// not work, it measures nothing, and the cases will say what is wrong. t may be nil.
func (m *monitor) watchServer(ctx context.Context, t testing.TB, h Harness) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	own := &recorder{TB: t, ctx: ctx, name: "monitor"}
	started := make(chan struct{})
	go func() {
		defer close(started)
		client := h.NewClient(own, quiet, distlock.WithTTL(askedTTL(h)))
		own.Cleanup(func() { closeInTime(client) })
		own.Cleanup(m.takeTurns(ctx, client))
	}()
	closedWithin(started, waitTimeout)
	return func() {
		cancel()
		own.cleanups.run()
	}
}

// askedTTL is the TTL of the monitor's Client. It is a little more than any trial needs, so that the monitor learns
// whether the server grants that much.
func askedTTL(h Harness) time.Duration {
	return withinMaxTTL(h, ttlNeeded(h, maxDoublings)*5/4)
}

// takeTurns lets client lock and unlock a name again and again, until stop is called.
func (m *monitor) takeTurns(ctx context.Context, client *distlock.Client) (stop func()) {
	name := "monitor/" + rand.Text()[:8]
	fastest := caseTimeout // nothing is late before the first turn has shown the server's distance
	turn := func(ctx context.Context) {
		began := time.Now()
		m.server.expect(2 * fastest)
		defer m.server.expect(caseTimeout) // the server owes nothing until the next turn
		lk, err := client.TryLock(ctx, name)
		if err != nil {
			return
		}
		m.noteGrant(lk)
		if lk.Unlock() == nil {
			fastest = min(fastest, time.Since(began))
		}
	}
	turn(ctx) // without the cases' load
	return every(serverStep, turn)
}

func (m *monitor) noteGrant(lk *distlock.Lock) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.answered = time.Now()
	m.granted = max(m.granted, time.Until(lk.ValidUntil()))
}

// grants reports whether the server is known to grant this TTL.
func (m *monitor) grants(ttl time.Duration) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return ttl <= m.granted
}

// serverIsDown reports whether the server has been silent for too long to call that a stall.
func (m *monitor) serverIsDown() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return time.Since(m.answered) >= waitTimeout
}

// A stallLimit is exceeded if the stalls after since, within a period of length span, are longer than
// tolerance in total.
type stallLimit struct {
	since           time.Time
	tolerance, span time.Duration
	onlyProcess     bool // stalls of the server do not count
}

// exceeded describes the stalls that exceed limit. It returns "" if there are none.
func (m *monitor) exceeded(limit stallLimit) string {
	var stalled []string
	describe := func(what string, log *stallLog) {
		if d := log.worst(limit.since, limit.span); d > limit.tolerance {
			stalled = append(stalled, fmt.Sprintf("%s was stalled for %v", what, d.Round(time.Millisecond)))
		}
	}
	describe("this process", &m.process)
	if !limit.onlyProcess && !m.serverIsDown() {
		describe("the server", &m.server)
	}
	return strings.Join(stalled, ", and ")
}

func (m *monitor) noteRunsAgain(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ranAgain = append(m.ranAgain, name)
}

// summary says how many of n cases ran again, and which.
func (m *monitor) summary(n int) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	text := fmt.Sprintf("%d of %d cases ran again after a stall", len(m.ranAgain), n)
	if len(m.ranAgain) > 0 {
		text += ": " + strings.Join(slices.Sorted(slices.Values(m.ranAgain)), ", ")
	}
	return text
}

// every calls f in a new goroutine, at once and then after each step, until stop is called. stop ends the context of f.
func every(step time.Duration, f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		tick := time.NewTicker(step)
		defer tick.Stop()
		for ctx.Err() == nil {
			f(ctx)
			select {
			case <-tick.C:
			case <-ctx.Done():
			}
		}
	}()
	return func() {
		cancel()
		closedWithin(done, waitTimeout) // a broken driver may keep f from returning
	}
}
