package redisnode

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/redisconn"
)

// A Guard keeps a server from granting locks that it may have lost; see package quarantine. It also serves a Cluster.
//
// The server has a record with its replication ID, which changes when it starts or is promoted, and the time from which it
// may grant locks. A flush removes the record. Each grant checks it (quarantine.lua), so the pause also binds a client
// that has just started. If the record is missing or has another ID, the client takes a look (look.go), which writes a
// new one. The record also says whether locks and marks need copies, because the server may evict them (copies.lua).
//
// A script may use only one slot of a Cluster. So there each bucket has its own record and copies.
type Guard struct {
	Policy    quarantine.Policy
	Takeovers bool        // renewals record their leases; see takeover.lua
	Holding   func() bool // see optional.Quarantiner; set the fields before the first call
	Recheck   func()      // see optional.Doubter

	client redis.UniversalClient
	run    redisconn.Runner
	layout *Layout
	traits atomic.Pointer[traits]

	copies    atomic.Bool            // some record has asked for copies; the scripts find out whether it still does
	evictable atomic.Bool            // the server may evict the copies too, by the last look
	runID     atomic.Pointer[string] // at the last look
	record    atomic.Pointer[string] // after the last look, if the server has only one
	testified atomic.Pointer[string] // the record after the last look of a holder
	used      moment                 // when the server last granted, renewed or refused a lock
	probed    moment                 // when Probe found the traits
	looked    moment                 // when the last look began
	ticking   atomic.Bool            // see tick.go

	closed context.Context
	cancel context.CancelFunc
	sweeps task.Tracker // Close waits for them

	mu      sync.Mutex
	closing bool // no further sweep may start
}

// NewGuard returns a Guard for the server of c, on which run makes calls. It sends no request.
func NewGuard(p quarantine.Policy, c redis.UniversalClient, run redisconn.Runner, l *Layout) *Guard {
	g := &Guard{Policy: p, Holding: func() bool { return false }, Recheck: func() {}, client: c, run: run, layout: l}
	g.closed, g.cancel = context.WithCancel(context.Background())
	g.traits.Store(&traits{off: p.Length == 0})
	return g
}

// On reports whether the scripts get the keys and arguments of a quarantine.
func (g *Guard) On() bool { return !g.traits.Load().off }

// bucket returns the bucket that has the record and the copies for a name.
func (g *Guard) bucket(name string) int {
	if g.traits.Load().record != "" {
		return 0
	}
	return Bucket(name)
}

// Record returns the key that quarantine.lua reads for a lock.
func (g *Guard) Record(name string) string {
	if record := g.traits.Load().record; record != "" {
		return record
	}
	return g.layout.History(Bucket(name))
}

// AppendTerms appends the arguments for Terms in quarantine.lua. They come last, since the defaults need none.
func (g *Guard) AppendTerms(args []any) []any {
	t := g.traits.Load()
	switch {
	case t.off:
		return args
	case g.Policy.Chosen:
		return append(args, g.Policy.Length.Milliseconds(), t.blind, t.bare)
	case t.blind || t.bare:
		return append(args, 0, t.blind, t.bare)
	}
	return args
}

// KeepsCopies reports whether AppendCopies appends keys. Once true, that stays so. Hence a lock that may have got a
// copy is released with them.
func (g *Guard) KeepsCopies() bool { return g.copies.Load() }

// AppendCopies appends the two keys of copies.lua if the server is known to need them. A grant finds that out.
func (g *Guard) AppendCopies(keys []string, name string) []string {
	if !g.KeepsCopies() {
		return keys
	}
	return g.appendCopies(keys, name)
}

// AppendAnyCopies is AppendCopies for a call that follows no grant, and so cannot know. A Cluster gets no needless
// keys, since it refuses a script with missing ones while their slot moves.
func (g *Guard) AppendAnyCopies(keys []string, name string) []string {
	if t := g.traits.Load(); t.off || t.bare || t.sharded {
		return g.AppendCopies(keys, name)
	}
	return g.appendCopies(keys, name)
}

func (g *Guard) appendCopies(keys []string, name string) []string {
	if t := g.traits.Load(); t.record != "" {
		return append(keys, t.hash, t.due)
	}
	return append(keys, g.layout.Copies(Bucket(name)), g.layout.Due(Bucket(name)))
}

// hashes returns the hashes of copies for some buckets, or for all if buckets is nil.
func (g *Guard) hashes(buckets []int) (keys []string) {
	switch {
	case !g.KeepsCopies():
		return nil
	case g.traits.Load().record != "":
		buckets = []int{0}
	case buckets == nil:
		buckets = allBuckets
	}
	for _, b := range buckets {
		keys = append(keys, g.layout.Copies(b))
	}
	return keys
}

// ErrUnchecked is the refusal of a server whose record needs a look. It is for Settle.
var ErrUnchecked = &quarantine.Error{Cause: "the server has changed, and is being checked", Brief: true}

// causes explains those in look.lua.
var causes = map[string]string{
	"promoted": "the server was promoted or restarted, and may lack the last locks of the old primary",
	"grace":    "the server is new, or was flushed",
	"flushed":  "the server was flushed",
	"replaced": "the server was restarted, flushed or replaced while it was in use",
	"started":  "the server was started or restarted, or the prefix is new",
	"unknown":  "the prefix is new, or has lost its keys",
	"evicted":  "the server may have evicted held locks, which `maxmemory-policy volatile-lru` would prevent",
}

// Refusal returns the error for a reply of quarantine.lua, and nil for any other reply.
func (g *Guard) Refusal(reply []any) error {
	if len(reply) != 3 || reply[0] != "quarantine" {
		return nil
	}
	left, ok := reply[1].(int64)
	cause, _ := reply[2].(string)
	switch {
	case cause == "unchecked":
		return ErrUnchecked
	case !ok || causes[cause] == "":
		return redisconn.Unexpected(reply)
	}
	return &quarantine.Error{Left: redisconn.TimeLeft(left), Cause: causes[cause], Brief: cause == "grace" && !g.Policy.Chosen}
}

// Unsettled reports whether Settle needs a request for err.
func (g *Guard) Unsettled(err error) bool {
	return errors.Is(err, ErrUnchecked) || err == nil && g.traits.Load().idSection != ""
}

// Settle takes the result of a request for a lock, which is nil for a grant, and returns the final one. If that is still
// ErrUnchecked, the server is now ready for another request.
func (g *Guard) Settle(ctx context.Context, name string, err error) error {
	switch {
	case !g.On():
		return err
	case errors.Is(err, ErrUnchecked):
		if err := g.Look(ctx, name); err != nil {
			return err
		}
	case g.Unsettled(err):
		err = g.confirm(ctx, name)
	}
	if err == nil || errors.Is(err, driver.ErrHeld) {
		g.Answered(name)
	}
	return err
}

// Answered records that the server has granted, renewed or refused a lock. Settle and Renewed do that too.
func (g *Guard) Answered(name string) {
	if g.On() {
		g.used.set()
		g.startTicks()
		g.lookSometimes(name)
	}
}

// Renewed takes the reply to a renewal. It reports whether the caller should repeat that, so that the lock gets a copy.
func (g *Guard) Renewed(ctx context.Context, name string, r redisconn.Reply) (again bool) {
	if owned, _ := Owned(r); !owned || !g.On() {
		return false
	}
	g.Answered(name)
	if r.Value != needsCopy {
		return false
	}
	_ = g.Look(ctx, name) // the next renewal tries again
	return g.KeepsCopies()
}

// Close ends the work in the background. It gives sweeps a moment, since a program may exit right after its first call.
func (g *Guard) Close(ctx context.Context) {
	g.mu.Lock()
	g.closing = true
	g.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, sweepPatience)
	defer cancel()
	select {
	case <-g.sweeps.Idle():
	case <-ctx.Done():
	}
	g.cancel()
}

// A moment is a time that goroutines share. The zero value is long ago.
type moment struct{ sinceOrigin atomic.Int64 }

var origin = time.Now().Add(-24 * time.Hour)

func (m *moment) set()               { m.sinceOrigin.Store(int64(time.Since(origin))) }
func (m *moment) isSet() bool        { return m.sinceOrigin.Load() != 0 }
func (m *moment) age() time.Duration { return time.Since(origin) - time.Duration(m.sinceOrigin.Load()) }

// claim sets m if it is older than age, and reports that to only one caller.
func (m *moment) claim(age time.Duration) bool {
	old, now := m.sinceOrigin.Load(), int64(time.Since(origin))
	return now-old > int64(age) && m.sinceOrigin.CompareAndSwap(old, now)
}
