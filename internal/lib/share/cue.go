package share

import (
	"math/bits"
	"math/rand/v2"
	"time"
)

// This file says what a waiter watches, on a server that has a watch for each owner.
//
// Any holder of a semaphore may leave first, but only the first waiter watches them all. Each other waiter
// watches one waiter ahead of it, who announces its entry by a write. Most watch the one just ahead. But
// every second one looks two places ahead or more, every fourth one four, and so on, as in a skip list. So
// an entry wakes two waiters on average, and if many places become free, the news spreads in a few steps.
//
// A cue only tells a waiter when to read the queue. It never grants the lock.

// A Cue is the event after which a waiter reads the queue again.
type Cue int

// The cues. Leaves and Enters are about one owner.
const (
	None      Cue = iota // the waiter may enter now
	Leaves               // the owner leaves
	Enters               // the owner announces its entry, or leaves; see Patience
	AnyLeaves            // any owner ahead leaves
)

// Patience is the time between a waiter's checks that it has not missed the cue Enters. The other owner may
// have crashed, or be a client that announces nothing.
const Patience = time.Second

// NewStride returns how far a new waiter looks ahead: 1 in half of all calls, 2 in a quarter, and so on.
func NewStride() int { return 1 << bits.TrailingZeros16(uint16(rand.Uint32())) }

// Await returns the cue of a waiter, and the index in ahead of the owner that it is about. ahead has
// the limits of those before the waiter, oldest first. stride is the waiter's result of NewStride.
func Await(limit int, ahead []int, stride int) (cue Cue, owner int) {
	alike := 0 // owners with this limit, just ahead of the waiter
	for alike < len(ahead) && ahead[len(ahead)-1-alike] == limit {
		alike++
	}
	switch {
	case alike < limit && alike == len(ahead):
		return None, 0
	case alike < limit:
		return Leaves, len(ahead) - 1 - alike
	case limit == Exclusive:
		return Leaves, len(ahead) - 1
	case alike == limit:
		return AnyLeaves, 0
	}
	for stride > alike-limit {
		stride /= 2
	}
	return Enters, len(ahead) - stride
}

// Announces reports whether an owner with this limit announces its entry. behind counts the younger owners
// in the read that has let it in. Later ones see for themselves that it may enter.
func Announces(limit, behind int) bool { return limit != Exclusive && limit != Unlimited && behind > 0 }
