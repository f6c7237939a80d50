package conformance

import (
	"slices"
	"strconv"

	"example.com/distlock"
	"example.com/distlock/internal/optional"
)

// A driver may take another path for several locks than for one: a batch, a pipeline, a shared
// transaction. So the cases with faults run a second time, and then each of their locks has
// neighbors: locks that the same Client acquires, and therefore renews, at the same time.

const neighborsPerLock = 3

// A neighborhood has the neighbors of one lock. It is empty if another process holds them.
type neighborhood struct {
	client distlock.Locker
	locks  []*distlock.Lock
}

// withManyLocks adds a second version after each case that causes a fault.
func withManyLocks(cases []Case) (both []Case) {
	for _, c := range cases {
		both = append(both, c)
		if len(c.Missing(nil)) == 0 { // each fault needs an optional interface of the harness
			continue
		}
		run := c.run
		c.Name += "-with-many-locks"
		c.Rule += " This also holds if the Client has many locks."
		c.run = func(e *env) {
			e.neighbors = map[string]*neighborhood{}
			run(e)
			e.checkNeighbors()
		}
		both = append(both, c)
	}
	return both
}

// neighborNames returns the names to lock together with name. There are none in an ordinary case,
// or if name has had a holder.
func (e *env) neighborNames(name string) (names []string) {
	if _, seen := e.neighbors[name]; seen || e.neighbors == nil {
		return nil
	}
	e.neighbors[name] = &neighborhood{}
	for i := range neighborsPerLock {
		names = append(names, name+"/neighbor"+strconv.Itoa(i))
	}
	return names
}

// lockNeighbors starts to acquire the neighbors of name. wait returns when l has them.
func (e *env) lockNeighbors(l distlock.Locker, name string) (wait func()) {
	var calls []*pending
	for _, neighbor := range e.neighborNames(name) {
		calls = append(calls, e.start(e.ctx, l, neighbor))
	}
	return func() {
		for _, p := range calls {
			n := e.neighbors[name]
			n.client, n.locks = l, append(n.locks, p.got())
		}
	}
}

// expireNeighbors records that the backend has taken name away. With SharedSession, that has ended
// the neighbors of all locks of the same Client.
func (e *env) expireNeighbors(name string) {
	own := e.neighbors[name]
	if own == nil || !e.caps.SharedSession {
		return
	}
	for _, n := range e.neighbors {
		if n.client == own.client {
			e.expired = append(e.expired, n.locks...)
		}
	}
}

// checkNeighbors checks that a rival gets no neighbor whose holder believes that it is held.
func (e *env) checkNeighbors() {
	for _, lk := range e.expired { // their session has ended early, so they learn of it late
		e.lostWithSession(lk)
	}
	rival := e.locker()
	for _, n := range e.neighbors {
		for _, lk := range n.locks {
			_ = e.stillHeld(lk, rival) // the case may have made it lose the lock
		}
	}
}

// checkReadAll reads the locks of lks in one request, after it has freed some and shared one.
func (c *client) checkReadAll(d optional.BatchReader, lks []*attempt) {
	e := c.e
	e.Helper()
	names, want := make([]string, len(lks)), make([][]uint64, len(lks))
	for i, lk := range lks {
		if names[i] = lk.name; i%7 == 1 {
			lk.release()
		} else {
			want[i] = []uint64{lk.number}
		}
	}
	if e.caps.Sharing {
		for range 2 {
			seat := c.newSeat(names[1])
			seat.acquire()
			want[1] = append(want[1], seat.number)
		}
	}
	e.retry("ReadAll", func() error {
		readings := d.ReadAll(e.ctx, names)
		if len(readings) != len(names) {
			e.Fatalf("ReadAll of %d locks returned %d results", len(names), len(readings))
		}
		for i, r := range readings {
			if r.Err != nil {
				return r.Err
			}
			missing := slices.ContainsFunc(want[i], func(number uint64) bool { return !slices.Contains(r.Numbers, number) })
			if missing || len(want[i]) == 0 && len(r.Numbers) > 0 {
				e.unlessStalled().Errorf("ReadAll found the numbers %v for %q, want %v", r.Numbers, names[i], want[i])
			}
		}
		return nil
	})
}
