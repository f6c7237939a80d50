package redisbackend

import (
	"slices"
	"sync"
	"time"

	"example.com/distlock/internal/redisnode"
)

// A ledger records what servers have confirmed to this client, and may lose in a failover: the
// locks that it holds, and those that it has released.
type ledger struct {
	wake func() // called for the first entry, and for the first after buckets has found none

	mu       sync.Mutex
	awake    bool
	held     map[*lock]time.Duration // since origin: until when the server would keep the lock
	released []release               // oldest first
	entries  [redisnode.Buckets]int32
}

// A lease is a held lock, and the time until which the server would keep it.
type lease struct {
	lock  *lock
	until time.Duration // since origin
}

// A release is a lock or a place in the queue that its owner has given up. It has few pointers,
// since the garbage collector would otherwise slow down a busy client.
type release struct {
	name    string
	owner   [22]byte // see driver.Request
	bucket  uint16
	limit   int32
	expires time.Duration // since origin; by then the lock is gone anyway
}

// origin lets a Duration stand for a time, in a third of the memory.
var origin = time.Now()

// maxReleases limits the memory for releases to about 1 MB. After SENTINEL FAILOVER, the old primary
// confirms releases for another second or two, so that suffices for thousands of locks per second.
const maxReleases = 1 << 14

// count adds an entry to a bucket. The mutex is held.
func (g *ledger) count(bucket int) {
	g.entries[bucket]++
	if !g.awake {
		g.awake = true
		g.wake()
	}
}

// inUse reports whether g has entries, or had some at the last call of buckets.
func (g *ledger) inUse() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.awake
}

// hold records that l was granted.
func (g *ledger) hold(l *lock) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.held == nil {
		g.held = make(map[*lock]time.Duration)
	}
	if _, ok := g.held[l]; !ok {
		g.count(redisnode.Bucket(l.Name))
	}
	g.held[l] = time.Since(origin) + l.TTL
}

// renew records that l was renewed, unless it has been released meanwhile.
func (g *ledger) renew(l *lock) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, ok := g.held[l]; ok {
		g.held[l] = time.Since(origin) + l.TTL
	}
}

// forget removes l from the held locks.
func (g *ledger) forget(l *lock) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.remove(l)
}

func (g *ledger) remove(l *lock) bool {
	_, ok := g.held[l]
	if ok {
		delete(g.held, l)
		g.entries[redisnode.Bucket(l.Name)]--
	}
	return ok
}

// lose forgets a lock that a server did not have, and reports whether it was held. It keeps a lock
// that was renewed or granted again since the snapshot.
func (g *ledger) lose(h lease) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.held[h.lock] == h.until && g.remove(h.lock)
}

// release records that a server has confirmed the release of l.
func (g *ledger) release(l *lock) {
	r := release{name: l.Name, bucket: uint16(redisnode.Bucket(l.Name)), limit: int32(l.limit()), expires: time.Since(origin) + l.TTL}
	copy(r.owner[:], l.Owner)
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.released) == maxReleases {
		g.dropReleases(maxReleases / 8) // several, since the others must move
	}
	g.released = append(g.released, r)
	g.count(int(r.bucket))
}

// dropReleases drops the n oldest releases. It reuses their memory, unless no others are left.
func (g *ledger) dropReleases(n int) {
	for _, r := range g.released[:n] {
		g.entries[r.bucket]--
	}
	if g.released = slices.Delete(g.released, 0, n); len(g.released) == 0 {
		g.released = nil
	}
}

// buckets returns the buckets that have entries, in order. It first drops entries that have expired:
// after an outage, distlock may give up a lock without a call of Release.
func (g *ledger) buckets() (buckets []int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now, expired := time.Since(origin), 0
	for l, until := range g.held {
		if now <= until {
			break // the next call begins elsewhere in the map
		}
		g.remove(l)
	}
	for expired < len(g.released) && now > g.released[expired].expires {
		expired++
	}
	g.dropReleases(expired)
	for b, n := range g.entries {
		if n > 0 {
			buckets = append(buckets, b)
		}
	}
	g.awake = len(buckets) > 0
	return buckets
}

// snapshot returns the unexpired entries in some buckets, which are sorted.
func (g *ledger) snapshot(buckets []int) (held []lease, released []release) {
	wanted := func(name string) bool {
		_, ok := slices.BinarySearch(buckets, redisnode.Bucket(name))
		return ok
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Since(origin)
	for l, until := range g.held {
		if wanted(l.Name) && now < until {
			held = append(held, lease{l, until})
		}
	}
	for _, r := range g.released {
		if wanted(r.name) && now < r.expires {
			released = append(released, r)
		}
	}
	return held, released
}
