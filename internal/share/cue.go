package share

import "time"

// This file says what a waiter watches, on a server that has a watch for each owner.
//
// Any holder of a semaphore may leave first, but only the first waiter watches them all. Each other waiter
// watches one waiter ahead of it, which announces its entry by a write. If that were always the one just ahead,
// free places would be filled one at a time. So a waiter looks 1, 4, 16 or more places ahead: as far as there
// are waiters, and at most as far as the limit. With a limit of 50, it wakes four times on its way to the lock.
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

// Await returns the cue of a waiter, and the index in ahead of the owner that it is about. ahead has
// the limits of those before the waiter, oldest first.
func Await(limit int, ahead []int) (cue Cue, owner int) {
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
	places := 1
	for 4*places <= min(alike-limit, limit) {
		places *= 4
	}
	return Enters, len(ahead) - places
}

// Announces reports whether an owner with this limit announces its entry. behind counts the younger owners
// in the read that has let it in. Later ones see for themselves that it may enter.
func Announces(limit, behind int) bool { return limit != Exclusive && limit != Unlimited && behind > 0 }
