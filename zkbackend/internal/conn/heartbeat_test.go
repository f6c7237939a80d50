package conn

import (
	"container/heap"
	"math/rand/v2"
	"testing"
	"time"
)

// An ensemble simulates a leader, its followers and one client, in virtual time. It models
// what a proof relies on; see heartbeat.go:
//
//   - A write extends the session only at the follower.
//   - The leader pings each follower. The reply says whether the session was active since
//     the last ping.
//   - Messages in one direction of a connection keep their order.
type ensemble struct {
	rng      *rand.Rand
	now      time.Time
	queue    events
	serial   int                  // of the latest event
	follower int                  // the latest one that the client has connected to; the first is 1
	active   map[int]bool         // by follower: the session was active there since the last ping
	arrival  map[[2]int]time.Time // by direction: when the last message arrives
	cut      time.Time            // from then on, no message passes between followers and leader
	maxDelay time.Duration        // of a message
	tick     time.Duration
	extended time.Time // when the leader last extended the session
}

type event struct {
	at     time.Time
	serial int
	do     func()
}

type events []event

func (q events) Len() int { return len(q) }
func (q events) Less(i, j int) bool {
	return q[i].at.Before(q[j].at) || q[i].at.Equal(q[j].at) && q[i].serial < q[j].serial
}
func (q events) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *events) Push(x any)   { *q = append(*q, x.(event)) }
func (q *events) Pop() any     { e := (*q)[len(*q)-1]; *q = (*q)[:len(*q)-1]; return e }

// after schedules a call of the function do, d from now.
func (e *ensemble) after(d time.Duration, do func()) {
	e.serial++
	heap.Push(&e.queue, event{e.now.Add(d), e.serial, do})
}

// extreme returns a random duration from 0 to limit. It often returns 0 or limit, since
// extreme delays are the most likely to reveal a mistake.
func extreme(rng *rand.Rand, limit time.Duration) time.Duration {
	switch rng.IntN(4) {
	case 0:
		return limit
	case 1:
		return time.Duration(rng.Int64N(int64(limit) + 1))
	default:
		return 0
	}
}

// send delivers a message after a random delay. Messages in one direction keep their order.
func (e *ensemble) send(direction [2]int, do func()) {
	at := e.now.Add(extreme(e.rng, e.maxDelay))
	if last := e.arrival[direction]; at.Before(last) {
		at = last
	}
	e.arrival[direction] = at
	e.after(at.Sub(e.now), do)
}

const leader = -1

// sendBetweenServers sends a message between a follower and the leader. After the cut, it
// sends nothing.
func (e *ensemble) sendBetweenServers(from, to int, do func()) {
	if e.now.Before(e.cut) {
		e.send([2]int{from, to}, do)
	}
}

// write sends a write from the client through follower f. It calls done when the client
// receives the confirmation.
func (e *ensemble) write(f int, done func()) {
	e.send([2]int{100 + f, f}, func() {
		e.active[f] = true
		e.sendBetweenServers(f, leader, func() {
			e.sendBetweenServers(leader, f, func() { e.send([2]int{f, 100 + f}, done) })
		})
	})
}

// connect reconnects the session through a new follower. It calls done when the client
// receives the response.
func (e *ensemble) connect(done func(f int)) {
	e.follower++
	f := e.follower
	e.send([2]int{100 + f, f}, func() {
		e.sendBetweenServers(f, leader, func() {
			e.extended = e.now
			e.sendBetweenServers(leader, f, func() { e.send([2]int{f, 100 + f}, func() { done(f) }) })
		})
	})
}

// ping sends the leader's pings, and schedules the next ones half a tick later, plus a delay
// of up to maxLate.
func (e *ensemble) ping(maxLate time.Duration) {
	for f := 1; f <= e.follower; f++ {
		e.sendBetweenServers(leader, f, func() {
			active := e.active[f]
			e.active[f] = false
			e.sendBetweenServers(f, leader, func() {
				if active {
					e.extended = e.now
				}
			})
		})
	}
	e.after(e.tick/2+maxLate-extreme(e.rng, maxLate), func() { e.ping(maxLate) })
}

// simulate runs a random simulation, with one proof for each connection. prove creates the
// proofs, and pause returns the time between two heartbeats.
//
// A proof must not claim a later time than that of the leader's last extension of the
// session. excess is the largest such error, and 0 if there was none. maxAge is the greatest
// age of the best proof before the cut.
func simulate(seed uint64, prove func(opened time.Time) proof, timeout, maxDelay time.Duration, pause func(*rand.Rand) time.Duration) (excess, maxAge time.Duration) {
	start := time.Unix(1e9, 0)
	e := &ensemble{
		rng: rand.New(rand.NewPCG(seed, 1)), now: start, active: map[int]bool{}, arrival: map[[2]int]time.Time{},
		maxDelay: maxDelay, tick: timeout / 2, extended: start,
	}
	e.cut = start.Add(3*timeout + time.Duration(e.rng.Int64N(int64(3*timeout))))
	e.after(time.Duration(e.rng.Int64N(int64(e.tick/2))), func() { e.ping(timeout / 16) })
	var best time.Time
	var heartbeats func(f int, p *proof)
	var latest *proof
	heartbeats = func(f int, p *proof) {
		if p != latest {
			return
		}
		sent := e.now
		e.write(f, func() {
			next := pause(e.rng)
			if p.add(sent, e.now) {
				next = 0
			}
			if p.from.After(best) {
				best = p.from
			}
			excess = max(excess, best.Sub(e.extended))
			e.after(next, func() { heartbeats(f, p) })
		})
	}
	connect := func() {
		p := prove(e.now)
		latest = &p
		e.connect(func(f int) { heartbeats(f, &p) })
	}
	connect()
	if e.rng.IntN(2) == 0 { // later the client reconnects to another follower
		e.after(time.Duration(e.rng.Int64N(int64(4*timeout))), connect)
	}
	for len(e.queue) > 0 && e.now.Before(e.cut.Add(2*timeout)) {
		next := heap.Pop(&e.queue).(event)
		if !best.IsZero() && next.at.Before(e.cut) {
			maxAge = max(maxAge, next.at.Sub(best))
		}
		e.now = next.at
		next.do()
	}
	return excess, maxAge
}

const simTimeout = 16 * time.Second

func simProof(opened time.Time) proof { return newProof(opened, simTimeout) }

// regular is the pause between heartbeats that distlock uses. random covers programs that
// renew their locks at any time.
func regular(*rand.Rand) time.Duration  { return simTimeout / 6 }
func random(r *rand.Rand) time.Duration { return simTimeout/500 + extreme(r, simTimeout*5/16) }

func TestProofIsNeverLaterThanTheLeadersExtension(t *testing.T) {
	for seed := range uint64(1500) {
		for name, pause := range map[string]func(*rand.Rand) time.Duration{"regular": regular, "random": random} {
			maxDelay := time.Duration(seed%8) * simTimeout / 16
			if excess, _ := simulate(seed, simProof, simTimeout, maxDelay, pause); excess > 0 {
				t.Fatalf("%s, seed %d: the proof was %v later than the leader's last extension", name, seed, excess)
			}
		}
	}
}

// The simulation must be able to find a wrong rule. The rule in this test is wrong: it does
// not wait for a ping between the first and the second heartbeat.
func TestSimulationFindsWrongProof(t *testing.T) {
	wrong := func(opened time.Time) proof {
		p := simProof(opened)
		p.pingInterval = 0
		return p
	}
	for seed := range uint64(1500) {
		if excess, _ := simulate(seed, wrong, simTimeout, simTimeout/64, random); excess > 0 {
			return
		}
	}
	t.Error("the simulations did not detect the wrong rule")
}

// With short round trips and six heartbeats per timeout, a proof is never much older
// than half a timeout. So a lock always has nearly half of the timeout left.
func TestProofAge(t *testing.T) {
	for seed := range uint64(500) {
		_, age := simulate(seed, simProof, simTimeout, simTimeout/500, regular)
		if limit := simTimeout/2 + simTimeout/16; age > limit {
			t.Fatalf("seed %d: the best proof was %v old, more than %v", seed, age, limit)
		}
	}
}

func TestProofSteps(t *testing.T) {
	t0 := time.Unix(1e9, 0)
	at := func(ms int) time.Time { return t0.Add(time.Duration(ms) * time.Millisecond) }
	p := newProof(at(0), 1600*time.Millisecond) // pingInterval is 500 ms
	want := func(what string, from time.Time) {
		t.Helper()
		if !p.from.Equal(from) {
			t.Errorf("after %s: from %v, want %v", what, p.from.Sub(t0), from.Sub(t0))
		}
	}
	want("connecting", time.Time{})
	p.add(at(100), at(110))
	want("a heartbeat", at(0))
	p.add(at(609), at(615)) // only 499 ms after the first was confirmed: too early for a second
	p.add(at(700), at(710)) // the second
	want("two heartbeats", at(0))
	p.add(at(705), at(720)) // sent before the second was confirmed
	want("a heartbeat that is too early for a third", at(0))
	p.add(at(800), at(810))
	want("the third heartbeat", at(100))
}
