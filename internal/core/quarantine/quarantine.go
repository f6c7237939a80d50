// Package quarantine has the two rules that keep a lock exclusive on a server that can lose writes:
//
//  1. No holder goes on for longer than Policy.Length without a confirmation, whatever its TTL.
//  2. A server that may have lost a write grants nothing for that long. By then the holders have stopped.
//
// The core enforces the first rule. A backend enforces the second, and reports it with an Error.
package quarantine

import (
	"errors"
	"fmt"
	"time"

	"example.com/distlock/driver"
)

const (
	// Default is the default TTL, so the first rule changes nothing for a holder that has it.
	Default = 30 * time.Second

	// Overlap is added to Default after a promotion, since the old primary may go on confirming locks for that long.
	Overlap = 20 * time.Second

	// Recently is how long a Client counts as in use after a server has granted or refused it a lock.
	// Each call within that time begins it again.
	Recently = time.Minute
)

// A Policy is the quarantine of a Client. The zero value means none.
type Policy struct {
	Length time.Duration

	// Chosen says that the user has set Length. It is then the whole pause, and always counts from when a client
	// first sees the server.
	Chosen bool
}

// New returns the Policy for the fields Quarantine and NoQuarantine of a backend's Options.
func New(length time.Duration, off bool, caps driver.Capabilities) (Policy, error) {
	switch {
	case off && length != 0:
		return Policy{}, errors.New("Options.Quarantine and Options.NoQuarantine contradict each other; set only one")
	case off:
		return Policy{}, nil
	case length == 0:
		return Policy{Length: Default}, nil
	case length < caps.MinTTL || length > caps.MaxTTL:
		return Policy{}, fmt.Errorf("Options.Quarantine is %v; it must be 0, or between %v and %v", length, caps.MinTTL, caps.MaxTTL)
	}
	return Policy{Length: length.Truncate(time.Millisecond), Chosen: true}, nil
}

// AfterPromotion returns the length of the longest pause.
func (p Policy) AfterPromotion() time.Duration {
	if p.Length == 0 || p.Chosen {
		return p.Length
	}
	return p.Length + Overlap
}

// An Error is the refusal of a server in quarantine. It does not match driver.ErrHeld: probably nobody has the lock, so
// TryDo must not skip its work silently. It is for requests that may grant a lock, and not for the driver's Check.
type Error struct {
	Left  time.Duration
	Cause string // such as "the server was flushed"

	// Brief says that the pause is routine, and ends within two seconds. Even TryLock waits for it, and nobody is warned.
	Brief bool
}

// In returns the Error that err wraps, or nil.
func In(err error) *Error {
	e, _ := errors.AsType[*Error](err)
	return e
}

// Summary returns the text of e without its advice.
func (e *Error) Summary() string {
	return fmt.Sprintf("in quarantine for another %v, since %s", e.Left.Round(time.Millisecond), e.Cause)
}

func (e *Error) Error() string { return e.Summary() + "; " + Advice }

// Advice ends the text of an error that a quarantine has caused.
const Advice = "the pause lets the holders of lost locks stop, and on a throw-away server you can turn it off with quarantine=0 in the URL, or Options.NoQuarantine"

// Lengthen ends the text of an error that the first rule has caused.
const Lengthen = "give all clients a longer quarantine= in the URL, or in the backend's Options"

// Waive ends the text of a refusal of a server on which the quarantine cannot work.
const Waive = "or set quarantine=0 in the URL, or Options.NoQuarantine, and accept that a lock can get two holders after a failover or restart"
